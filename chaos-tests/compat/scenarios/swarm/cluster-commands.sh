# A swarm's settings, tokens and unlock key, and the errors outside a swarm.
# Sources: moby, TestSwarmInit, TestSwarmUpdate, TestAPISwarmInvalidAddress and TestUnlockEngineAndUnlockedSwarm; docker/cli, swarm/*_test.go.
. "$COMPAT_DIR/swarm.sh"
state='{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Nodes}} {{.Swarm.Managers}} {{.Swarm.NodeAddr}}'
show info -f "$state"
for command in leave 'join-token worker' unlock-key unlock ca 'update --task-history-limit 1' 'init --availability other' \
  'init --advertise-addr 0.0.0.0' 'join --token bad 10.98.0.254'; do
  show swarm $command
done
fails_with 'not a swarm manager' docker node ls
for path in swarm nodes services tasks secrets configs; do http GET /$path; done
http POST /swarm/leave

init_swarm --cert-expiry 30h --dispatcher-heartbeat 11s --task-history-limit 2 --availability drain
show info -f "$state"
show node ls --format '{{.Availability}}'
fails_with 'already part of a swarm' docker swarm init --advertise-addr 10.98.0.1
http POST /swarm/init '{"ListenAddr":"0.0.0.0"}'
show swarm update --task-history-limit 7
show swarm update --cert-expiry 1s
show info -f '{{with .Swarm.Cluster.Spec}}{{json .Orchestration}} {{json .Dispatcher}} {{json .CAConfig.NodeCertExpiry}}{{end}}'

without_keys() { sed -E -e 's/[A-Z]+(TKN|KEY)-\S+/\1/' -e 's/orca /docker /' -e '/^$/d'; }
token=$(docker swarm join-token -q worker)
show swarm join-token manager | without_keys
show swarm join-token --rotate worker | without_keys
[ "$token" = "$(docker swarm join-token -q worker)" ] || echo rotated
for command in 'join-token other' unlock-key 'unlock-key --rotate' unlock 'update --autolock' 'unlock-key -q' \
  'unlock-key --rotate' 'update --autolock=false' leave; do
  show swarm $command | without_keys
done
docker swarm ca | sed -n '1p;$p'
http POST /swarm/leave
show swarm leave --force
