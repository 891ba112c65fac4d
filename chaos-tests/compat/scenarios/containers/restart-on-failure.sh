# `on-failure:N` restarts a failing container N times and leaves a successful one alone. `start` resets the count.
# Source: TestRestartPolicyOnFailure and TestRestartContainerwithGoodContainer in moby's integration-cli.
state() { docker inspect -f '{{.State.ExitCode}} restarts={{.RestartCount}} {{json .HostConfig.RestartPolicy}}' "$1"; }
quiet docker run -d --name bad --network none --restart on-failure:2 busybox sh -c 'echo run; exit 3'
quiet docker run -d --name good --network none --restart on-failure busybox true
for name in bad good; do
  retry has_state $name '{{.State.Status}}' exited
  state $name
done
quiet docker start bad
retry has_state bad '{{.State.Status}}' exited
state bad
docker logs bad | wc -l
for policy in always:2 on-failure:-1 on-failure:x sometimes no:0 on-failure:0 ''; do
  echo "$policy: $(docker create --restart "$policy" busybox >&2 && echo accepted)"
done
