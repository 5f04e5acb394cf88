#!/bin/bash
# The image's entry point. It runs another program as it is, and passes all other arguments to `millrace`. A broker
# first gets the settings that Kafka's images take from mounts and from variables of their own.
#
# A broker without an address advertises localhost:9092 to all clients outside the container's networks. It does not do
# so in Kubernetes, or with listeners, --join, --secure, a configuration file, a ZooKeeper or any KAFKA_CFG_ variable.
# shellcheck source-path=SCRIPTDIR
set -eu
here=/usr/local/lib/millrace
# shellcheck source=common.sh
source "$here/common.sh"
# shellcheck source=mounts.sh
source "$here/mounts.sh"
# shellcheck source=zookeeper.sh
source "$here/zookeeper.sh"

# Whether a flag or variable of Millrace's own matches the pattern $1, in which `.` also stands for `-` and `_`.
is_chosen() {
  local pattern="(--|millrace_| |=)($1)" name text=" $arguments"
  for name in "${!MILLRACE_@}"; do text+=${!name:+ $name=}; done
  [[ ${text,,} =~ $pattern ]]
}

# The images of wurstmeister and Bitnami take some values from the output of a command.
run_commands() {
  local pair name value list
  for pair in HOSTNAME:ADVERTISED_HOST_NAME PORT:ADVERTISED_PORT BROKER_ID:BROKER_ID RACK:BROKER_RACK \
    KAFKA_NODE_ID:NODE_ID KAFKA_CONTROLLER_QUORUM_VOTERS:CONTROLLER_QUORUM_VOTERS; do
    name=${pair%:*}_COMMAND
    [[ ${!name-} ]] || continue
    value=$(bash -c "${!name}") || value=
    [[ $value ]] || refuse "$name gives no value in this image: replace it by KAFKA_${pair#*:}"
    [[ $(setting "${pair#*:}") ]] || export "KAFKA_${pair#*:}=$value"
    for list in "${!KAFKA_@}"; do export "$list=${!list//"_{$name}"/$value}"; done
    unset "$name"
  done
  set +u
  eval "${CUSTOM_INIT_SCRIPT-}"
  set -u
  for name in /docker-entrypoint-initdb.d/*.sh; do
    [[ ! -f $name ]] || bash "$name" || refuse "$name has failed: correct it, or remove its mount"
  done
}

choose_addresses() {
  local listeners host port outer
  listeners=$(setting listeners)
  # Bitnami's image has this name as its default.
  if [[ ,$listeners == *,CONTROLLER://* && ! $(setting controller.listener.names) ]]; then
    export KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
  fi
  [[ ! $(setting advertised.listeners) && ${MILLRACE_DEFAULTS-} != *advertised* ]] || return 0
  if is_chosen 'listen(ers)?[ =]|advertise|secure|security.dir'; then return; fi
  host=$(setting advertised.host.name) port=$(setting port) outer=$(setting advertised.port)
  host=${host:-$(setting host.name)}
  [[ $host != 0.0.0.0 ]] || host=
  # Kubernetes sets KAFKA_PORT to the address of a Service.
  [[ $port != *://* ]] || port=
  if [[ $host$port$outer ]]; then
    default listeners "0.0.0.0:${port:-9092}"
    [[ ! $host$outer ]] || default advertised.listeners "${host:-$HOSTNAME}:${outer:-0}"
    unset KAFKA_{,CFG_}{ADVERTISED_,}{HOST_NAME,PORT}
  elif [[ ! $listeners${!KAFKA_CFG_*}$(setting zookeeper.connect) ]] && ! is_chosen 'join|cluster.(join|file)|config'; then
    # Kafka's quickstart publishes the port, and sets no variable. In Kubernetes, other subnets hold pods instead.
    [[ ${KUBERNETES_SERVICE_HOST-} ]] || default advertised.localhost true
  fi
}

# Passes the banner on, with the lines of Kafka's log for which Testcontainers and scripts wait.
announce() {
  local line id=1
  while IFS= read -r line; do
    [[ ! $line =~ ^Millrace.*\ broker\ ([0-9]+) ]] || id=${BASH_REMATCH[1]}
    case $line in
      "  http://127.0.0.1:"*" in a browser") line="  for the console in a browser, add --dev and publish port 9644" ;;
      "data in "*)
        line+=$'\n'"[KafkaServer id=$id] started (kafka.server.KafkaServer)"
        line+=$'\nTransitioning from RECOVERY to RUNNING; Kafka Server started'
        ;;
    esac
    printf '%s\n' "$line"
  done
}

# Other commands, and a broker that a shell starts, must find the volume too.
if mountpoint -q /var/lib/kafka/data; then
  default log.dir /var/lib/kafka/data
elif mountpoint -q /bitnami/kafka || mountpoint -q /bitnami; then
  default log.dir /bitnami/kafka/data
elif ! has_data /var/lib/millrace; then
  for folder in "${KAFKA_FOLDERS[@]}"; do
    if is_mounted "$folder"; then default log.dir "$folder" && break; fi
  done
fi

if [[ ${1-} == millrace || ${1-} == /usr/local/bin/millrace ]]; then
  shift
elif [[ ${1-} == [!-]*/* || ${1-} == /* ]] || type -P -- "${1-}" >/dev/null; then
  exec "$@"
fi
arguments=$*
case " ${*:-serve} " in
  *" --help "* | *" -h "* | " --version " | " -V ") exec millrace "$@" ;;
  " serve "* | " -"* | " config check "*) ;;
  " redpanda "*) refuse "Redpanda's flags are not read: remove the command, and set KAFKA_ADVERTISED_LISTENERS" ;;
  *) exec millrace "$@" ;;
esac

choose_file
choose_data_directory
if [[ ${MILLRACE_KAFKA_VARIABLES-} != none ]]; then
  run_commands
  choose_addresses
fi
if [[ ${KAFKA_CREATE_TOPICS-} && ${KAFKA_CREATE_TOPICS_SEPARATOR-} ]]; then
  separator=${KAFKA_CREATE_TOPICS_SEPARATOR/*\\n*/$'\n'}
  KAFKA_CREATE_TOPICS=${KAFKA_CREATE_TOPICS//["$separator"]/,}
  unset KAFKA_CREATE_TOPICS_SEPARATOR
fi
if [[ -s $FORMATTED_USERS ]]; then
  while IFS= read -r pair; do
    export KAFKA_CLIENT_USERS+=",${pair%%=*}" KAFKA_CLIENT_PASSWORDS+=",${pair#*=}"
  done <"$FORMATTED_USERS"
fi
choose_user
[[ ${1-} != config ]] || exec "${as_owner[@]}" millrace "$@"
meet_at_zookeeper
exec "${as_owner[@]}" millrace "$@" > >(announce)
