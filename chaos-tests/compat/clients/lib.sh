# Functions for the scripts in tests/, in addition to those of the scenarios. Any command that fails ends a script.
. "$COMPAT_DIR/lib.sh"
set -eE
trap 'echo "${BASH_SOURCE[0]}:$LINENO: failed: $BASH_COMMAND" >&2' ERR
export PYTHONDONTWRITEBYTECODE=1

# prints TEXT COMMAND...: succeeds if the command succeeds and its standard output is the text.
prints() {
  local output
  output=$("${@:2}") && [ "$output" = "$1" ] && return
  echo "expected \"$1\", got \"$output\" from: ${*:2}" >&2
  return 1
}

# rejects TEXT COMMAND...: succeeds if the command fails and its output contains the text.
rejects() {
  local output
  ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  echo "expected a failure with \"$1\", got \"$output\" from: ${*:2}" >&2
  return 1
}

# program_image NAME FILE...: creates an image of busybox with the files in /bin, and the shared libraries that they
# need. The first file is the entrypoint.
program_image() {
  local libraries
  libraries=$(ldd "${@:2}" 2>/dev/null | grep -oP '/\S+(?= \()' | sort -u | xargs)
  edit_image "$1" "cp -L ${*:2} bin/; for file in $libraries; do install -D \$file .\$file; done" \
    -c "ENTRYPOINT [\"${2##*/}\"]"
}

# Creates the image `web`, which serves the value of TEXT on port 80, at / and at /metrics.
web_image() { program_image web "$CLIENTS_DIR/images/web"; }

# Starts a registry on 127.0.0.1:5000.
start_registry() {
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: $HOST_DIR/registry}}, http: {addr: '127.0.0.1:5000'}}" \
    >"$HOST_DIR/registry.yml"
  docker-registry serve "$HOST_DIR/registry.yml" >"$HOST_DIR/registry.log" 2>&1 &
  retry curl -f http://127.0.0.1:5000/v2/
}
