# `events` filters by time, type, action, container, image and label.
# Source: TestEventsFilters, TestEventsUntilInThePast and TestEventsSinceInTheFuture in moby's integration-cli.
since=$(date +%s.%N)
quiet docker create --name first -l tier=db busybox
middle=$(date +%s.%N)
quiet docker create --name second busybox:latest
quiet docker volume create data
quiet docker rm first
format='{{.Action}}:{{or (index .Actor.Attributes "name") .Actor.ID}}'
for filter in type=volume event=destroy container=second image=busybox image=busybox:latest label=tier label=tier=web \
  volume=data scope=swarm type=nosuch; do
  echo "$filter: $(events_since "$since" --filter $filter --format "$format" | xargs)"
done
docker events --since "$since" --until "$middle" --format "$format"
docker events --until "$middle" --filter label=tier --format "$format" | tail -1
status docker events --since "$middle" --until "$since"
events_since "$since" --filter event=destroy | cut -d' ' -f2-
for format in '{{badFunc}}' '{{.BadField}}'; do status timeout 20 docker events --format "$format"; done
