# Finds the file and the volume that were mounted for one of Kafka's images.
#
# Data in /var/lib/millrace stay in use even if a volume is added at one of Kafka's paths. KAFKA_LOG_DIRS replaces all
# paths if it lies in a volume or already has data. An empty folder outside a volume would be lost with the container,
# so a mounted volume is then preferred. A new volume has the mode 0777, so that any user can write to it. It may
# contain small plain files, .gitkeep, .keep, .gitignore or .DS_Store, which the broker ignores.
# shellcheck shell=bash

# The places where Kafka's images have their data.
KAFKA_FOLDERS=(/var/lib/kafka/data /bitnami/kafka/data /kafka/kafka-logs /tmp/{kafka,kraft-combined}-logs)

choose_file() {
  local file
  for file in "${KAFKA_FILES[@]}"; do
    if [[ -d ${file%/*} && ! -x ${file%/*} ]]; then refuse "the user $UID cannot read ${file%/*}: change its mode"; fi
    [[ -e $file && $file != "${MILLRACE_CONFIG-}" && ${arguments-} != *"$file"* ]] || continue
    if [[ ${MILLRACE_CONFIG-} || ${arguments-} == *--config* ]]; then
      say "$file is not read, since ${MILLRACE_CONFIG:-the file of --config} is"
      continue
    fi
    say "settings from $file"
    export MILLRACE_CONFIG=$file
    is_file_mounted=yes
    # Only Bitnami's image prefers the file to the variables.
    [[ $file == */bitnami/* || ${MILLRACE_KAFKA_VARIABLES-} != all ]] || MILLRACE_KAFKA_VARIABLES=override
  done
}

has_data() { [[ -e $1/directory.json || -e $1/qstate ]]; }

# Whether the folder $1 lies in a mount. /tmp does not count, since a read-only container mounts it for scratch files.
is_mounted() {
  local folder=${1%/} mounts
  mounts=$(</proc/self/mountinfo)
  while [[ $folder == /?* && $folder != /tmp ]]; do
    [[ $mounts != *" $folder r"[ow]* ]] || return 0
    folder=${folder%/*}
  done
  return 1
}

# Whether the user has mounted a volume for data at /var/lib/millrace. Otherwise the engine mounts one with a random name,
# which would keep data that a recreated container is expected to lose.
has_own_volume() {
  local own=/var/lib/millrace file
  is_mounted $own && [[ -w $own ]] && ! grep -qE "/[0-9a-f]{64}(/_data)? $own " /proc/self/mountinfo || return 1
  for file in "$own"/*; do
    [[ ! -e $file || $file == */lost+found || -e $own/LOCK ]] || has_data $own || return 1
  done
}

# Sets `data`. Existing data come first, and then the first volume at a place where one of Kafka's images has its data.
choose_data_directory() {
  local folder named volumes=()
  data=${MILLRACE_LOG_DIR:-${MILLRACE_DATA_DIR-}}
  [[ ! ${arguments-} =~ (--data-dir[=\ ]|log\.dirs?=)([^ ]+) ]] || data=${BASH_REMATCH[2]}
  if is_chosen 'data.dir|log.dir'; then return; fi
  for folder in "${KAFKA_FOLDERS[@]}"; do
    if is_mounted "$folder"; then volumes+=("$folder"); fi
  done
  for folder in "${volumes[@]}" /var/lib/millrace; do
    if [[ ! $data ]] && has_data "$folder"; then data=$folder; fi
  done
  named=$(setting log.dirs)
  named=${named:-$(property log.dir)}
  if [[ $data && $named && ${is_file_mounted-} && ! $(variable log.dirs) ]] && ! has_data "$named"; then
    # Earlier releases did not read the file, and their data must stay in use.
    export MILLRACE_DATA_DIR=$data
  elif [[ $named ]]; then
    if ! has_data "$named" && ! is_mounted "$named" && { ((${#volumes[@]})) || has_own_volume; }; then
      data=${data:-${volumes[0]-/var/lib/millrace}}
      say "$named would be lost with the container, so the data are in $data. MILLRACE_DATA_DIR overrides that"
      export MILLRACE_DATA_DIR=$data
    else
      data=$named
      is_mounted "$data" || say "$data is in no volume, and ends with the container. To keep data, mount one there"
    fi
  else
    # KAFKA_LOG_DIR may name the folder of log files, so it counts only as a last resort, and if it is a volume.
    folder=$(variable log.dir)
    if is_mounted "$folder"; then volumes+=("$folder"); fi
    data=${data:-${volumes[0]-/var/lib/millrace}}
    [[ $data != "$folder" ]] || unset KAFKA_LOG_DIR
    [[ $data == /var/lib/millrace && ! ${volumes[0]-} ]] || default log.dir "$data"
  fi
  for folder in /kafka/kafka-logs-*/meta.properties; do
    [[ ! -e $folder ]] || has_data "$data" || refuse "${folder%/*} holds Kafka's data, which cannot be read: use a new volume"
  done
  # A new volume is a copy of the image's folder, with the empty folders that wait there for other mounts.
  has_data "$data" || rmdir "$data"/{kafka/data,kafka,data,kafka-logs} 2>/dev/null || true
  if ((${#volumes[@]})) && { [[ $data == /var/lib/millrace ]] || ! is_mounted "$data"; }; then
    say "the volume at ${volumes[0]} stays unused, since the data are in $data. To use it, move them there, and set" \
      "KAFKA_LOG_DIRS=${volumes[0]}"
  fi
}

# Sets `as_owner`, the words before the broker's command. A folder of the host often belongs to user 1000, who runs
# Kafka in its images. If the image's user cannot write there, the broker gets 1000 as its effective user. Its real
# user stays, so that an init process or a start script can still send it signals.
# shellcheck disable=SC2034
choose_user() {
  local folder=$data helper=/usr/local/lib/millrace/as-1000/env
  as_owner=()
  while [[ $folder == /*/* && ! -e $folder ]]; do folder=${folder%/*}; done
  if [[ -d $folder && ! -w $folder && -x $helper && $(stat -Lc %u "$folder") == 1000 ]]; then as_owner=("$helper"); fi
}
