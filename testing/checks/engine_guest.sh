#!/bin/bash
# Runs in the guest of engine_systemd.py at each of its two boots, and uses the package as the manual says.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; journalctl --no-pager --lines 40 --unit millrace' ERR

unit() {
  systemctl show --value --property "$1" millrace
}

has_record() {
  [[ $(millrace consume kept --exit-at-end) == *"a record"* ]]
}

first_boot() {
  dpkg --configure millrace
  [[ $(unit ActiveState) == inactive ]]
  systemctl enable --now millrace
  echo "a record" | millrace produce kept
  has_record
  [[ $(stat --format %U "/proc/$(unit MainPID)") == millrace ]]
  grep -q '^Seccomp:.2' "/proc/$(unit MainPID)/status"
  echo "ok: systemd starts the package's broker in its sandbox"

  kill -KILL "$(unit MainPID)"
  until [[ $(unit NRestarts) != 0 && $(unit ActiveState) == active ]]; do
    ((SECONDS < 300))
    sleep 1
  done
  has_record
  echo "ok: systemd restarts a killed broker"
}

second_boot() {
  [[ $(unit ActiveState) == active ]]
  has_record
  echo "ok: the broker returns with its data after a reboot"

  systemctl stop millrace
  [[ $(unit Result) == success ]]
  install -d -o millrace /data/millrace
  mkdir /etc/systemd/system/millrace.service.d
  printf '%s\n' '[Service]' Environment=MILLRACE_DATA_DIR=/data/millrace ReadWritePaths=/data/millrace \
    >/etc/systemd/system/millrace.service.d/override.conf
  systemctl daemon-reload
  systemctl start millrace
  [[ $(ls /data/millrace) ]]
  echo "ok: the broker stops cleanly, and starts on another disk"

  dpkg --purge millrace
  [[ $(unit MainPID) == 0 && $(ls /var/lib/millrace) ]]
  echo "ok: a purge stops the broker and keeps the data"
}

if [[ -e /var/lib/millrace ]]; then second_boot; else first_boot; fi
echo "this boot has passed"
