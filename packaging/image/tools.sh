#!/bin/bash
# Translates the programs of Kafka's images that healthchecks and init containers call. Each is a link to this file.
# The links are also at the paths that the programs have in Kafka's images.
#
# `kafka-storage format --add-scram` stores its users in /etc/kafka, which only user 9092 and group 0 may write to.
# shellcheck source-path=SCRIPTDIR
set -euo pipefail
# shellcheck source=common.sh
source /usr/local/lib/millrace/common.sh
tool=${BASH_SOURCE[0]##*/} tool=${tool%.sh}
arguments=("$@") passed=() connection=() max_wait=60
declare -A given=()

# Reads the flags into `given`. $1 is the command of `millrace` that replaces the tool. $2 lists the switches, $3 the
# flags with a value, and $4 those that go to `passed`, as FLAG or FLAG:OUR_NAME. Like Kafka, it skips other words.
parse() {
  local own=$1 switches=" $2 " values=" $3 " same=" ${4-} " flag address
  set -- "${arguments[@]}"
  while (($#)); do
    [[ $1 != -*=* ]] || set -- "${1%%=*}" "${1#*=}" "${@:2}"
    [[ $1 == -* ]] || { shift && continue; }
    flag=${1#-} flag=${flag#-}
    shift
    [[ $flag != version ]] || exec millrace --version
    [[ $flag != help ]] || exec millrace "$own" --help
    [[ $switches != *" $flag "* ]] || { given[$flag]=yes && continue; }
    case $flag in
      bootstrap-server | broker-list) connection+=(--bootstrap "$(echo "${1-}" | sed -E 's#\w+://##g; s/^:/localhost:/')") ;;
      bootstrap-controller)
        address=$(client_address "${1-}") || refuse "$tool: replace --$flag by --bootstrap-server HOST:PORT"
        connection+=(--bootstrap "$address")
        ;;
      command-config | producer.config | consumer.config) connection+=(--client-config "${1-}") ;;
      zookeeper) [[ $(variable zookeeper.connect) ]] || refuse "$tool: replace --zookeeper by --bootstrap-server HOST:PORT" ;;
      *)
        if [[ $same =~ \ "$flag"(:([a-z-]+))?\  ]]; then
          # -1 stands for the broker's default.
          [[ $flag=${1-} == @(partitions|replication-factor|max-messages)=-1 ]] || passed+=("--${BASH_REMATCH[2]:-$flag}=${1-}")
        elif [[ $values != *" $flag "* ]]; then
          refuse "$tool: this image does not translate --$flag: use \`millrace $own\`"
        fi
        ;;
    esac
    (($#)) || refuse "$tool: --$flag needs a value"
    if [[ $flag == *property ]]; then given[property ${1%%=*}]=${1#*=}; else given[$flag]=$1; fi
    shift
  done
}

has() { [[ ${given[$1]-} ]]; }
need() { has "$1" || refuse "$tool: --$1 is missing"; }
# Kafka's tools wait for a broker that is still starting, and init containers rely on that.
call() { millrace "$@" "${connection[@]}" --timeout "$max_wait"; }
first_column() { sed '1d; s/ .*//'; }

# Prints a client address of this node, if $1 is the address of its controller.
client_address() {
  local file names listener address='' is_controller='' host=${1%:*}
  for file in "${KAFKA_FILES[@]}"; do [[ ! -f $file ]] || : "${MILLRACE_CONFIG:=$file}"; done
  [[ " localhost 127.0.0.1 0.0.0.0 $HOSTNAME " == *" $host "* ||
    $(setting controller.quorum.voters) == +([0-9])@"$1" ]] || return 1
  names=$(setting controller.listener.names)
  for listener in $(setting listeners | tr , ' '); do
    if [[ ,${names:-CONTROLLER}, != *,"${listener%%:*}",* ]]; then
      address=${address:-${listener#*://}}
    elif [[ ${listener##*:} == "${1##*:}" ]]; then
      is_controller=yes
    fi
  done
  [[ $is_controller && $address ]] && echo "${address/#:/localhost:}"
}

# Runs `millrace`, and ends it once it has printed nothing for --timeout-ms.
call_until_idle() {
  local child last=${EPOCHREALTIME/[.,]/} limit=${given[timeout-ms]}
  [[ $limit == +([0-9]) ]] || refuse "$tool: --timeout-ms needs a number of milliseconds"
  exec 3< <(exec millrace "$@" "${connection[@]}" --timeout "$max_wait")
  child=$!
  trap 'kill "$child" 2>/dev/null' INT TERM
  while kill -0 "$child" 2>/dev/null; do
    if read -rt 0 -u 3; then
      dd bs=64K count=1 status=none <&3
      last=${EPOCHREALTIME/[.,]/}
    elif ((${EPOCHREALTIME/[.,]/} - last > 10#$limit * 1000)); then
      say "$tool: no record within $limit ms"
      kill "$child"
      exec cat <&3
    else
      sleep 0.05
    fi
  done
  cat <&3
  wait "$child"
}

topic_names() { call topic list "$@" | first_column | { grep -xE -- "${given[topic]-.*}" || true; }; }

topics() {
  parse topic "list create describe alter delete if-not-exists if-exists exclude-internal under-replicated-partitions" topic \
    "partitions replication-factor config"
  local names name internal=(--internal)
  if has exclude-internal || has delete; then internal=(); fi
  has list || has describe || need topic
  if has create; then
    # The other brokers of a new cluster may join a moment after the first one answers.
    name=${given[replication-factor]-1}
    [[ $name != [2-9] ]] || await_brokers "$name" 20 || true
    call topic create "${given[topic]}" "${passed[@]}" ${given[if-not-exists]+--if-not-exists} |
      sed -E 's/^created (.*)/Created topic \1./'
    return
  fi
  has list || has describe || has alter || has delete || refuse "$tool: add --list, --create, --describe, --alter or --delete"
  names=$(topic_names "${internal[@]}")
  [[ $names ]] || has list || has if-exists || ! has topic || refuse "$tool: the topic ${given[topic]} does not exist"
  for name in $names; do
    if has list; then
      echo "$name"
    elif has describe && has under-replicated-partitions; then
      call topic describe "$name" | awk -v topic="$name" '$1 ~ /^[0-9]+$/ && (NF < 7 || $5 == "-" || length($5) < length($4)) {
        print "\tTopic: " topic "\tPartition: " $1 "\tLeader: " $2 "\tReplicas: " $4 "\tIsr: " (NF < 7 ? "" : $5) }'
    else
      call topic ${given[describe]+describe} ${given[alter]+alter} ${given[delete]+delete} "$name" "${passed[@]}"
    fi
  done
}

# Waits at most $2 seconds for $1 brokers.
await_brokers() {
  local max_wait=$2
  until (($(call broker list | first_column | wc -l) >= $1)); do
    ((SECONDS < $2)) || return
    sleep 0.5
  done
}

cub() {
  local numbers=()
  [[ ${1-} == kafka-ready ]] || refuse "cub: this image has only \`cub kafka-ready\`"
  while shift && (($#)); do
    case $1 in
      -b | --bootstrap[-_]*) connection+=(--bootstrap "${2#*://}") && shift ;;
      -c | --config) connection+=(--client-config "${2-}") && shift ;;
      *) numbers+=("$1") ;;
    esac
  done
  [[ ${numbers[*]} =~ ^[0-9]+\ [0-9]+$ ]] || refuse "write: cub kafka-ready -b HOST:PORT [-c FILE] BROKERS SECONDS"
  await_brokers "${numbers[@]}" || refuse "cub: fewer than ${numbers[0]} brokers are ready"
}

# Prints the field $1 of a credential such as SCRAM-SHA-256=[name=a,password=b].
field() {
  local pattern="[[,]$1=\"?([^],\"]+)"
  [[ $2 =~ $pattern ]] || refuse "$tool: the credential has no \`$1=\`"
  echo "${BASH_REMATCH[1]}"
}

add_credentials() {
  local rest=${given[add-config]} password user
  while [[ $rest ]]; do
    password=$(field password "${rest%%]*}") user=("$1" --password-stdin --mechanism "${rest%%=*}")
    echo "$password" | call user add "${user[@]}" 2>/dev/null || echo "$password" | call user password "${user[@]}"
    rest=${rest#*]} rest=${rest#,}
  done
}

configs() {
  parse topic "alter describe all" "entity-type entity-name topic user add-config delete-config"
  local name=${given[entity-name]-${given[topic]-${given[user]-}}} added=${given[add-config]-} key
  case ${given[entity-type]-${given[topic]+topics}${given[user]+users}},${given[alter]-},$added in
    topics,,) call topic describe "${name:---all}" ;;
    topics,yes,*)
      for key in $(echo "${given[delete-config]-}" | tr , ' '); do passed+=(--delete "$key"); done
      call topic alter "$name" ${added:+--set "${added//[][]/}"} "${passed[@]}"
      ;;
    users,yes,SCRAM-*])
      # With ZooKeeper, a script can add users before it starts the broker.
      if has zookeeper && ! max_wait=1 call broker list &>/dev/null; then
        add_credentials "$name" &
      else
        add_credentials "$name"
      fi
      ;;
    *) refuse "$tool: only topics and SCRAM users are translated: use \`millrace cluster config\` or \`millrace quota\`" ;;
  esac
}

# The broker formats its directory itself, so only the users are kept.
storage() {
  local word name password
  [[ ${1-} != random-uuid ]] || { head -c 16 /dev/urandom | base64 | tr +/ AB | tr -d = && return; }
  [[ ${1-} == format ]] || refuse "$tool: only format and random-uuid are translated: use \`millrace check\`"
  umask 077
  touch "$FORMATTED_USERS" 2>/dev/null || true
  for word; do
    [[ $word == *SCRAM-SHA-* ]] || continue
    name=$(field name "$word")
    password=$(field password "$word")
    [[ $name$password != *[\;[:space:]]* ]] || refuse "$tool: remove the spaces and semicolons from --add-scram for $name"
    grep -qxF -- "$name=$password" "$FORMATTED_USERS" || echo "$name=$password" >>"$FORMATTED_USERS"
  done
}

# Refuses each --property that $2 does not list. $1 is the command of `millrace`.
allow_properties() {
  local key
  for key in "${!given[@]}"; do
    [[ $key != "property "* || " $2 " == *" ${key#* } "* ]] || refuse "$tool: --$key is not translated: use \`millrace $1\`"
  done
}

acls() {
  parse acl "add list cluster producer consumer force" resource-pattern-type "topic group transactional-id operation \
principal allow-principal:principal deny-principal:principal allow-host:host deny-host:host"
  local switch
  for switch in cluster producer consumer; do passed+=(${given[$switch]+"--$switch"}); done
  case ${given[resource-pattern-type]-literal} in
    literal | LITERAL) ;;
    prefixed | PREFIXED) passed+=(--prefix) ;;
    *) refuse "$tool: only literal and prefixed patterns are translated: use \`millrace acl\`" ;;
  esac
  if has deny-principal || has deny-host; then
    if has allow-principal || has allow-host; then refuse "$tool: allow and deny in separate calls"; fi
    passed+=(--deny)
  fi
  has add || need list
  if has add && ! has operation && ! has producer && ! has consumer; then passed+=(--operation=all); fi
  call acl ${given[add]+add} ${given[list]+list} "${passed[@]}"
}

consumer_groups() {
  parse group "list describe all-groups reset-offsets all-topics to-earliest to-latest execute dry-run" "group topic" \
    "to-offset to-datetime shift-by"
  local word groups topic=${given[topic]-}
  has list && { call group list | first_column; return; }
  has all-groups || need group
  has reset-offsets || { call group describe "${given[group]---all}"; return; }
  has all-topics || need topic
  # `given` has only the last value of a flag.
  for word in topic group; do
    [[ "${arguments[*]}" != *--${word}[\ =]*--${word}[\ =]* ]] || refuse "$tool: reset one --$word in each call"
  done
  for word in to-earliest to-latest; do passed+=(${given[$word]+"--$word"}); done
  if has dry-run || ! has execute; then passed+=(--dry-run); fi
  [[ ! $topic ]] || passed+=("--topic=${topic%%:*}")
  [[ $topic != *:* ]] || for word in $(echo "${topic#*:}" | tr , ' '); do passed+=("--partition=$word"); done
  groups=${given[group]-$(call group list | first_column)}
  while IFS= read -r word; do [[ ! $word ]] || call group reset-offsets "$word" "${passed[@]}"; done <<<"$groups"
}

get_offsets() {
  parse topic "" "topic time"
  local names name column
  case ${given[time]-latest} in
    -1 | latest) column=0 ;;
    -2 | earliest) column=1 ;;
    *) refuse "$tool: only the --time earliest and latest are translated: use \`millrace consume --offset @TIME\`" ;;
  esac
  names=$(topic_names --internal)
  [[ $names ]] || refuse "$tool: no topic matches"
  for name in $names; do
    call topic describe "$name" | awk -v topic="$name" -v back=$column '$1 ~ /^[0-9]+$/ { print topic ":" $1 ":" $(NF - back) }'
  done
}

console_consumer() {
  parse consume from-beginning "topic property formatter-property timeout-ms offset" "group partition max-messages:max"
  local pair format='' offset=${given[offset]-}
  need topic
  allow_properties consume "print.timestamp print.partition print.offset print.headers print.key print.value key.separator"
  for pair in timestamp=CreateTime:%T partition=Partition:%p offset=Offset:%o headers=%h key=%k; do
    [[ ${given[property print.${pair%=*}]-} != true ]] || format+=${pair#*=}${given[property key.separator]-\\t}
  done
  if [[ ${given[property print.value]-} == false ]]; then format=${format%"${given[property key.separator]-\\t}"}; else format+=%v; fi
  offset=${offset/earliest/beginning}
  passed+=("--format=$format\\n" ${offset:+"--offset=${offset/latest/end}"} ${given[from-beginning]+--from-beginning})
  "call${given[timeout-ms]+_until_idle}" consume "${given[topic]}" "${passed[@]}"
}

# Prints the routes as `route -n` does. The usual HOSTNAME_COMMAND takes the gateway from there.
route() {
  local device target gateway flags uses metric mask
  dotted() { printf '%d.%d.%d.%d' "0x${1:6:2}" "0x${1:4:2}" "0x${1:2:2}" "0x${1:0:2}"; }
  [[ $* == @(|-n) ]] || refuse "route: this image has only \`route -n\`"
  printf 'Kernel IP routing table\nDestination Gateway Genmask Flags Metric Ref Use Iface\n'
  sed 1d /proc/net/route | while read -r device target gateway flags _ uses metric mask _; do
    if ((0x$flags & 2)); then flags=UG; else flags=U; fi
    echo "$(dotted "$target") $(dotted "$gateway") $(dotted "$mask") $flags $metric 0 $uses $device"
  done
}

nc() {
  local option address words=() seconds=10 is_probe=
  while (($#)); do
    OPTIND=1
    while getopts zvnN46w:q: option; do
      case $option in
        z) is_probe=yes ;;
        v) given[verbose]=yes ;;
        w) seconds=$OPTARG ;;
        [nN46q]) ;;
        *) refuse "write: nc [-z] [-v] [-w SECONDS] HOST PORT" ;;
      esac
    done
    shift $((OPTIND - 1))
    if (($#)); then words+=("$1") && shift; fi
  done
  ((${#words[@]} == 2)) || refuse "write: nc [-z] [-v] [-w SECONDS] HOST PORT"
  # A single voter keeps its controller's port closed, so its client port answers a probe.
  is_open "${words[@]}" "$seconds" ||
    { [[ $is_probe ]] && address=$(client_address "${words[0]}:${words[1]}") && is_open "${address%:*}" "${address##*:}"; } ||
    refuse "nc: no connection to ${words[*]}"
  if has verbose; then echo "Connection to ${words[*]} succeeded" >&2; fi
  [[ $is_probe ]] || { cat >&3 && { timeout 1 cat <&3 || true; }; } 3<>"/dev/tcp/${words[0]}/${words[1]}"
}

case $tool in
  nc | cub | route) "$tool" "$@" ;;
  kafka-topics | kafka-configs | kafka-storage | kafka-acls) "${tool#kafka-}" "$@" ;;
  kafka-broker-api-versions)
    parse broker "" ""
    call broker list | sed -E '1d; s/^(\S+) +(\S+).*/\2 (id: \1)/'
    ;;
  kafka-cluster | kafka-metadata-quorum)
    [[ " $* " =~ \ (cluster-id|describe)\  ]] || refuse "$tool: use \`millrace cluster\`"
    parse cluster "status replication" "" "config:client-config b:bootstrap"
    call broker list "${passed[@]}"
    ;;
  kafka-consumer-groups) consumer_groups ;;
  kafka-console-consumer) console_consumer ;;
  kafka-get-offsets) get_offsets ;;
  kafka-run-class)
    [[ ${1-} == *.GetOffsetShell ]] || refuse "$tool: this image has no Java, and translates only GetOffsetShell"
    get_offsets
    ;;
  kafka-console-producer)
    parse produce sync "topic property reader-property producer-property"
    need topic
    allow_properties produce "parse.key key.separator acks compression.type"
    if has "property acks"; then passed+=("--acks=${given[property acks]/-1/all}"); fi
    if has "property compression.type"; then passed+=("--codec=${given[property compression.type]}"); fi
    [[ ${given[property parse.key]-} != true ]] || passed+=("--key-separator=${given[property key.separator]-\\t}")
    call produce "${given[topic]}" "${passed[@]}"
    ;;
  kafka-server-start)
    parse serve daemon "" override:set
    [[ ${1-} != -daemon ]] || shift
    # The image has none of Kafka's sample files, and needs none.
    file=${1-}
    [[ ! -e $file && " ${KAFKA_FILES[*]} " == *"${file##*./} "* ]] || export MILLRACE_CONFIG=$1
    if has daemon; then exec setsid --fork millrace-entrypoint serve "${passed[@]}" </dev/null &>>/tmp/millrace.log; fi
    exec millrace-entrypoint serve "${passed[@]}"
    ;;
  run | start-kafka)
    /etc/confluent/docker/configure
    bash -e /etc/confluent/docker/ensure
    exec millrace-entrypoint serve "$@"
    ;;
  launch) exec millrace-entrypoint serve "$@" ;;
  *) refuse "$tool: this image has no ZooKeeper, and its broker needs none" ;;
esac
