# `diff` lists the changes of the writable layer, and `top` the processes.
# Source: TestDiff in moby's integration/container, and TestTopMultipleArgs in integration-cli.
quiet docker run -d --name box --network none -v /data busybox \
  sh -c 'mkdir /new; touch /new/file /data/file; rm /bin/yes; echo >>/etc/group; exec sleep 300'
retry sh -c 'docker top box -o pid,comm | grep sleep'
docker diff box | sort
docker top box | awk '{ print $1, $8, $9 }'
