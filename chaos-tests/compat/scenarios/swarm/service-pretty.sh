# `service inspect --pretty` has Docker's layout.
# Source: docker/cli, service/inspect_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
quiet docker secret create token - <<<x
quiet docker config create settings - <<<x
quiet docker network create -d overlay back
service plain true --replicas 0
service full true --constraint node.role==worker --placement-pref spread=node.labels.zone --replicas-max-per-node 3 \
  -l a=1 -l b --container-label c=2 -e A=1 -e B=2 -w /tmp -u nobody --init --cap-add NET_ADMIN --cap-drop CHOWN \
  --sysctl net.core.somaxconn=512 --ulimit nofile=100:200 --mount src=data,dst=/data,ro --secret token --config settings \
  --reserve-cpu 0.25 --reserve-memory 16M --limit-cpu 1.5 --limit-memory 1G --limit-pids 50 --network back -p 8080:80 \
  --health-cmd true --health-interval 90s --health-retries 2 --log-driver json-file --log-opt max-size=1m \
  --update-delay 3s --update-max-failure-ratio 0.1 --rollback-parallelism 2 --host db:10.0.0.9
service everywhere true --mode global --constraint node.role==worker --endpoint-mode dnsrr
retry has_state full '{{len .Endpoint.Ports}}' 1
# Docker 29 fails to resolve the name of a network.
show service inspect --pretty plain full | sed 's/^Networks: ID/Networks: back/'
show service inspect -f pretty everywhere
show service inspect --pretty -f json plain
