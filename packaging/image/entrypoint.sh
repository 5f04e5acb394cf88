#!/bin/bash
# The image's entry point. It runs another program as it is, and passes all other arguments to `millrace`.
set -eu

# A Compose file for Kafka expects the data in the volume that it mounts.
if mountpoint -q /var/lib/kafka/data; then
  export MILLRACE_DEFAULTS="${MILLRACE_DEFAULTS-} log.dir=/var/lib/kafka/data"
elif mountpoint -q /bitnami/kafka || mountpoint -q /bitnami; then
  export MILLRACE_DEFAULTS="${MILLRACE_DEFAULTS-} log.dir=/bitnami/kafka/data"
fi

if [[ ${1-} == [!-]*/* || ${1-} == /* ]] || type -P -- "${1-}" >/dev/null; then
  exec "$@"
fi
exec millrace "$@"
