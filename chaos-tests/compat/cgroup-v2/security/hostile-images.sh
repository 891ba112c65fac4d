# The tests with hostile images pass on cgroup v2.
. "$COMPAT_DIR/scenarios/security/functions.bash"
security_tests hostile_images image_content crafted
