# The output of -t can be redirected. It includes standard error, and lines end with CR LF.
# Source: containerd/nerdctl#2167.
docker run --rm -t --network none busybox sh -c 'echo out; echo err >&2' >file
od -c file
