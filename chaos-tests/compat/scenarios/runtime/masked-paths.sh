# Kernel files are masked or read-only, unless the container is privileged or has systempaths=unconfined.
# Source: moby TestRunReadFilteredProc, TestRunWriteFilteredProc and TestRunSysWritableInPrivilegedContainers.
show='stat -c "%n %F" /proc/timer_list; awk "\$2 ~ /^\/(sys|proc\/sys|proc\/irq|sys\/firmware)\$/ { print \$2, substr(\$4, 1, 2) }" /proc/mounts | sort'
docker run --rm busybox sh -c "$show"
docker run --rm --security-opt systempaths=unconfined busybox sh -c "$show"
docker run --rm --privileged busybox sh -c "$show"
