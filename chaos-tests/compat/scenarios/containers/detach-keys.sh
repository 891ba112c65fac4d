# The detach keys leave the process running. `run` and `start` then exit with 0, and `attach` and `exec` with 1.
# Source: containerd/nerdctl#3571.
mkfifo keys
exec 3<>keys
# The answer is in upper case, so that it differs from the echo of a terminal.
export shout='while read line; do echo $line | tr a-z A-Z; done'
detach() {
  : >screen
  script -qec "docker $1 --detach-keys=ctrl-a,ctrl-b $2" /dev/null <keys >screen &
  local client=$!
  echo "to$1" >&3
  retry grep "TO${1^^}" screen
  printf '\001\002' >&3
  wait $client
  echo "$1: exit $?, $(grep -c 'read escape sequence' screen) messages, $(docker inspect -f '{{.State.Status}}' box)"
}
detach run '-it --name box --network none busybox sh -c "$shout"'
detach attach box
detach exec '-it box sh -c "$shout"'
detach start '-ai box'
