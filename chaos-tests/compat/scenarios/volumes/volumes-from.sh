# --volumes-from inherits volumes and bind mounts with their access, and the last source wins.
# Source: moby TestVolumesFromGetsProperMode, TestRunMultipleVolumesFrom and TestRunApplyVolumesFromBeforeVolumes.
mkdir one two own && touch one/one two/two own/own
quiet docker create --name one -v "$PWD/one:/same" -v "$PWD/one:/own" -v data:/ro:ro -v /anonymous --tmpfs /tmpfs busybox true
quiet docker create --name two -v "$PWD/two:/same" busybox true
show='ls /same /own | xargs; awk "\$2 ~ /^\/(same|own|ro|anonymous|tmpfs)\$/ { print \$2, substr(\$4, 1, 2) }" /proc/mounts | sort | xargs'
docker run --rm --volumes-from one:rw --volumes-from two -v "$PWD/own:/own" busybox sh -c "$show"
docker run --rm --volumes-from two --volumes-from one:ro busybox sh -c "$show"
status docker run --rm --volumes-from missing busybox true
