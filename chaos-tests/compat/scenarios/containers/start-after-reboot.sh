# A container starts after a power failure.
# Source: containerd/nerdctl#665.
box ca -p 5432:80 -it; reboot_host; docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' ca
box cb; quiet docker start ca; serve ca; ask lan 10.98.0.1 5432
