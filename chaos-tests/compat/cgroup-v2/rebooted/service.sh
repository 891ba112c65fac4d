# The container of rootless/service has stopped cleanly, and returns with its limits before its user logs in.
. "$COMPAT_DIR/scenarios/rootless/functions.bash"
start_logind
wait_for_page
limits

quiet session orca daemon uninstall --user
page || echo 'not served'
