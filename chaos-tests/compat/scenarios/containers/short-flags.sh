# The value of a short flag can follow it directly or after `=`. Flags after the image belong to the command.
# Source: `parseSingleShortArg` in spf13/pflag, as vendored by moby.
docker run --rm -u33 -eA=1 -e=B=2 -w=/tmp -iv"$PWD":/src --net none busybox sh -c 'echo $(id -u) $A $B $(pwd) "$@"' sh -e --rm -- x
docker inspect -f '{{json .HostConfig.PortBindings}}' "$(docker create -p8080:80 busybox)"
status docker run -Z busybox true
