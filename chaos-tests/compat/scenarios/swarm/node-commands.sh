# The only node of a swarm is listed, inspected and updated, but not demoted or removed.
# Sources: moby, TestSwarmNodeListFilter, TestAPISwarmNodeUpdate and TestSwarmClusterEventsNode; docker/cli, node/*_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
retry sh -c 'docker node ls | grep Ready'
start=$(date +%s.%N)
show node update --label-add zone=a --label-add bare --availability pause testhost
show node ls | awk '{ print $1, $2, $3, $4, $5, $6 }'
show node ls --format json | sed -E 's/"(Conditions|EngineVersion)":"[^"]*",//g'
show node ls -q
for filter in name=test name=host role=manager role=worker role=other node.label=zone=a label=zone; do
  show node ls --format '{{.Hostname}}' -f $filter
done
show node inspect -f '{{json .Spec}} {{.Status.State}} {{.Status.Addr}} {{json .ManagerStatus}}' self
show node inspect --pretty self | sed -E -e '/BEGIN/,/END/d' -e '/^Plugins:/,/^ Volume:/d' -e '/Terminates TLS/d' \
  -e 's/^( CPUs| Memory|Engine Version| Issuer [A-Za-z ]+):(\s*).*/\1:\2X/'
show node inspect missing
for flags in '--label-rm missing' '--availability other' '--role other' '--role worker' '--label-rm bare --availability active'; do
  show node update $flags testhost
done
for command in promote demote rm 'rm -f'; do show node $command "$(docker node ls -q)"; done
for command in promote rm ps; do show node $command missing; done
http DELETE /nodes/testhost
events_since "$start" -f type=node --format '{{.Action}} {{.Actor.Attributes.name}} {{index .Actor.Attributes "availability.new"}}' | grep -e pause -e active
