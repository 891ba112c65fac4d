# `logs` separates the streams and selects lines by count and time.
# Source: TestLogsTail, TestLogsSince, TestLogsSeparateStderr and TestLogsFollowStopped in moby's integration-cli.
quiet docker run --name box --network none busybox sh -c 'echo one; echo two'
middle=$(date +%s.%N)
quiet docker start -a box
for flags in '' '--tail 1' '--tail 0' '--tail all' '--tail -1' '--tail x' '-f --tail 3' '--since 1h' '--until 1h' '--since x'; do
  echo "$flags: $(docker logs $flags box | xargs; echo "exit ${PIPESTATUS[0]}")" | xargs
done
docker logs --since "$middle" box | xargs
docker logs --until "$middle" box | xargs
docker logs -t --tail 1 box | tr 0-9 N
for flag in --tty=false --tty; do
  id=$(docker run -d $flag --network none busybox sh -c 'printf "err\nend" >&2')
  docker logs -f "$id" 2>stderr | od -An -c
  od -An -c stderr
done
