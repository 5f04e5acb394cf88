#!/usr/bin/env bash
# Checks the files that are not Rust: Python with ruff and mypy, JavaScript with eslint, scripts with shellcheck.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=testing/checks/environments.sh
source testing/checks/environments.sh

python_files() {
  python_environment
  cd testing/checks
  local failed=0 files=(. ../../bench/{*_speed,figures*}.py ../../packaging/{build_site.py,python/millrace})
  ruff check --quiet --no-cache --config pyproject.toml "${files[@]}" || failed=1
  ruff format --quiet --no-cache --config pyproject.toml --diff "${files[@]}" || failed=1
  mypy --no-error-summary --cache-dir "$environments/mypy" "${files[@]}" || failed=1
  return "$failed"
}

javascript_files() {
  node_environment console
  npm --prefix testing/checks/console --silent run lint
}

shell_files() {
  if command -v shellcheck >/dev/null; then
    find .ci testing/checks packaging -name node_modules -prune -o \( -name '*.sh' -o -name run \) \
      -exec shellcheck -x {} +
  else
    echo "shell scripts are not checked, since shellcheck is missing: apt-get install shellcheck" >&2
    # As for the tests, MILLRACE_SKIP lists the skips that are expected.
    [[ " ${MILLRACE_SKIP-shellcheck} " == *" shellcheck "* ]]
  fi
}

python_files &
python=$!
javascript_files &
javascript=$!
failed=0
shell_files || failed=1
wait "$python" || failed=1
wait "$javascript" || failed=1
exit "$failed"
