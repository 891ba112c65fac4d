# A rejected service command exits with 1, and one with a malformed flag with 125. Neither changes anything.
# Sources: moby, TestServiceScale, TestSwarmPublishAdd and TestAPISwarmServicesUpdateWithName; docker/cli, service/*_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
service web true --constraint node.role==worker -p 8080:80
service agent true --mode global --constraint node.role==worker
retry has_state web '{{len .Endpoint.Ports}}' 1
fails_with 'already exists' docker service create -d --no-resolve-image --name web busybox
while read -r flags; do
  show service create -d --no-resolve-image $flags busybox
done <<'END'
--name a/b
--mode other
--mode global --replicas 2
--max-concurrent 2
--mode replicated-job --update-delay 1s
--replicas many
--secret missing
--config missing
--network missing
-p 8080:81
-p 80:http
--constraint nonsense
--restart-condition sometimes
--update-order random
--update-failure-action shrug
--update-max-failure-ratio 2
--endpoint-mode other
--limit-memory 1k
--limit-memory much
--mount colour=red
--placement-pref pack=x
--env-file missing
--no-healthcheck --health-cmd true
END
show service create
show service create -d UPPER
for scale in web web=-1 agent=2 missing=1 'missing=1 web=2'; do show service scale -d $scale; done
show service update -d missing
show service update -d --replicas 2 agent
show service update -d --rollback --replicas 2 web
show service update -d --secret-add missing web
fails_with 'does not have a previous spec' docker service rollback -d agent
for command in rollback ps logs; do show service $command missing; done
show service ls --format '{{.Name}} {{.Replicas}}'

template='"TaskTemplate":{"ContainerSpec":{"Image":"busybox"}}'
version=$(fields /services/agent Version.Index)
http POST /services/create "{\"Name\":\"web\",$template}"
http POST /services/create '{"Name":"empty"}'
http POST /services/create "{\"Name\":\"port\",$template,\"EndpointSpec\":{\"Ports\":[{\"TargetPort\":1,\"PublishedPort\":8080}]}}"
http POST /services/agent/update "{\"Name\":\"agent\",$template}"
http POST "/services/agent/update?version=$version" "{\"Name\":\"agent\",$template}"
http POST "/services/agent/update?version=$version" "{\"Name\":\"other\",$template,\"Mode\":{\"Global\":{}}}"
http POST "/services/agent/update?version=$version&rollback=previous" "{\"Name\":\"agent\",$template,\"Mode\":{\"Global\":{}}}"
http GET '/services?filters={"colour":["red"]}'
http GET '/tasks?filters={"service":["missing"]}'
for kind in services tasks nodes secrets configs; do http GET /$kind/missing && cat response; done
http DELETE /services/missing
