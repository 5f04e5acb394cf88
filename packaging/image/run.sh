#!/bin/bash
# Stands in for the start script of Kafka's images. Testcontainers calls it, and waits for a line of Kafka's log.
set -eu

# The broker prints its banner when it accepts clients.
announce() {
  while IFS= read -r line; do
    printf '%s\n' "$line"
    if [[ $line == "data in "* ]]; then
      echo "Transitioning from RECOVERY to RUNNING"
    fi
  done
}

exec millrace-entrypoint serve "$@" > >(announce)
