# The tests of the advisories of other runtimes and builders pass on cgroup v2.
. "$COMPAT_DIR/scenarios/security/functions.bash"
security_tests runtime_mounts runtime_paths runtime_users build_isolation
