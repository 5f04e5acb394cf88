# shellcheck shell=bash
# Installs the pinned packages of the checks under target/checks, and again only when their list has changed.
# The caller's working directory is the project's folder.
environments=$(realpath -m target/checks)
export PYTHONDONTWRITEBYTECODE=1

need() {
  command -v "$1" >/dev/null || { echo "$1 is missing: $2" >&2; exit 1; }
}

python_environment() {
  local folder=$environments/python
  if ! cmp -s testing/checks/requirements.txt "$folder/installed"; then
    need python3 "install Python 3.11 or later, with venv and pip (apt-get install python3-venv python3-pip)"
    python3 -m venv --clear --without-pip "$folder"
    # pip alone needs several times as long as uv for this list.
    python3 -m pip --python "$folder/bin/python" install --quiet --disable-pip-version-check uv==0.13.15
    "$folder/bin/uv" pip install --quiet --no-cache --python "$folder/bin/python" --requirement testing/checks/requirements.txt
    cp testing/checks/requirements.txt "$folder/installed"
  fi
  export PATH=$folder/bin:$PATH
}

# Usage: node_environment FOLDER, a folder of testing/checks with a package.json.
node_environment() {
  local name=$1
  local folder=$environments/node-$name own=testing/checks/$name
  if ! cmp -s "$own/package-lock.json" "$folder/installed"; then
    need npm "install Node.js 20 or later, with npm"
    mkdir -p "$folder"
    cp "$own"/package{,-lock}.json "$folder"
    npm ci --prefix "$folder" --loglevel error --no-audit --no-fund --ignore-scripts >/dev/null
    cp "$own/package-lock.json" "$folder/installed"
  fi
  # Node.js looks for packages beside the file that imports them.
  rm -rf "$own/node_modules"
  ln -s "../../../target/checks/node-$name/node_modules" "$own/node_modules"
}
