# A user or group that cannot be found is an error at start, not at create.
# Source: moby TestRunUserNotFound, TestRunUserByIDBig and TestExecUser.
status docker create --name box -u missing busybox true
mentions 'unable to find user missing' docker start box
mentions 'unable to find group missing' docker run --rm -u 0:missing busybox true
mentions 'unable to find group missing' docker run --rm --group-add missing busybox true
mentions 'in range 0-2147483647' docker run --rm -u 2147483648 busybox true
