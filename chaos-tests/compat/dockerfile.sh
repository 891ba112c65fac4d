# Functions for the scenarios about Dockerfiles. Each reads a Dockerfile from standard input, and builds it with the
# directory `context`.
mkdir context

# add_files PATH...: creates files in the context. Each contains its path.
add_files() {
  local path
  for path; do
    [[ $path != */* ]] || mkdir -p "context/${path%/*}"
    echo "$path" >"context/$path"
  done
}

# try_build [FLAG...]: builds, and prints a line only if that fails.
try_build() {
  cat >Dockerfile
  docker build -q -f Dockerfile "$@" context >&2 || { echo "the build failed" && false; }
}

# built_files [FLAG...]: prints the name, mode, owner and content of each file in the result.
built_files() {
  try_build -o type=tar,dest=result.tar "$@" && python3 -S -c '
import stat, tarfile
with tarfile.open("result.tar") as archive:
    for file in sorted(archive, key=lambda file: file.name):
        if file.issym():
            what = "-> " + file.linkname
        elif file.isfile() or file.islnk():
            data = archive.extractfile(file).read()
            what = repr(data)[1:] if len(data) < 1000 else "large file"
        else:
            what = "directory" if file.isdir() else "special file"
        print(ascii(file.name)[1:-1], f"{stat.S_IMODE(file.mode):o} {file.uid}:{file.gid}", what)'
}

# built_log [FLAG...]: prints the file /log of the result.
built_log() { try_build -t result "$@" && docker run --rm --network none --user 0 --entrypoint cat result /log; }

# built_config [FLAG...]: prints the settings of the resulting image that are not empty.
built_config() {
  try_build -t result "$@" && docker image inspect result | python3 -S -c '
import json, sys
image = json.load(sys.stdin)[0]
for key, value in sorted({**image["Config"], "Author": image.get("Author")}.items()):
    if value and key != "ArgsEscaped":
        for item in value if key == "Env" else [value]:
            print(key, json.dumps(item, sort_keys=True))'
}

# each_line FUNCTION BASE: passes each line of standard input to the function, as the instructions after `FROM BASE`.
# `\n` separates instructions.
each_line() {
  local line
  while IFS= read -r line; do
    echo "== $line"
    printf 'FROM %s\n%s\n' "$2" "${line//\\n/$'\n'}" | $1
  done
}
