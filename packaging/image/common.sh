# The helpers of the image's scripts.
# shellcheck shell=bash disable=SC2034

# The users of `kafka-storage format --add-scram`, for the next start.
FORMATTED_USERS=/etc/kafka/formatted-users

# The places where Kafka's images read a broker's file.
KAFKA_FILES=(
  /mnt/shared/config/server.properties
  {/bitnami,/opt/bitnami,/opt}/kafka/config/{,kraft/}server.properties
  /etc/kafka/{kafka,server,kraft/server,docker/server}.properties
)

say() { echo "millrace: $*" >&2; }

refuse() {
  say "$@"
  exit 1
}

# Sets the key $1 to $2, unless any other source sets it.
default() { export MILLRACE_DEFAULTS="${MILLRACE_DEFAULTS-} $1=$2"; }

# Prints the value of the key $1 in Kafka's variables.
variable() {
  local name=${1//./_}
  local bitnami=KAFKA_CFG_${name^^} plain=KAFKA_${name^^}
  local value=${!bitnami:-${!plain-}}
  [[ ${MILLRACE_KAFKA_VARIABLES-} == none ]] || echo "${value//[\"\'[:space:]]/}"
}

# Prints the value of the key $1 in the broker's file.
property() {
  [[ ! -f ${MILLRACE_CONFIG-} ]] || sed -nE "s/^\s*$1\s*[=: ]//p" "$MILLRACE_CONFIG" | tail -n 1 | tr -d '\\"[:space:]'
}

setting() {
  local value
  if [[ ${MILLRACE_KAFKA_VARIABLES-} == override ]]; then
    value=$(variable "$1")
    echo "${value:-$(property "$1")}"
  elif [[ ${MILLRACE_CONFIG-} ]]; then
    value=$(property "$1")
    echo "${value:-$(variable "$1")}"
  else
    variable "$1"
  fi
}

# Whether the host $1 accepts a connection at the port $2 within $3 seconds.
is_open() {
  # shellcheck disable=SC2016
  timeout "${3:-2}" bash -c ': <>"/dev/tcp/$0/$1"' "$1" "$2" 2>/dev/null
}
