# `stop` and `down` stop a service before its dependency.
# Source: docker/compose, InReverseDependencyOrder in pkg/compose/dependencies.go.
. "$COMPAT_DIR/compose.sh"
cat >serve <<'X'
trap "sleep $2; echo $1 >>/d/log; exit" TERM
touch /d/$1
for i in $(seq 3000); do sleep 0.1; done
X
services <<'X'
  db: {image: busybox, volumes: [.:/d], command: sh /d/serve db 0}
  web: {image: busybox, volumes: [.:/d], command: sh /d/serve web 0.5, depends_on: [db]}
X
for command in stop down; do
  compose up -d; retry ls db web; rm db web
  compose $command; echo "$command:" $(cat log); rm log
done
