# security_tests MODULE...: runs modules of cli/tests/e2e/security. A module without tests fails.
security_tests() {
  local module
  mkdir -p "$HOST_DIR/tmp"
  for module; do
    env -u ORCA_HOST TMPDIR="$HOST_DIR/tmp" ORCA_TEST_BINARY="$ORCA" "$HOST_DIR/e2e" "security::$module::" >log 2>&1
    if grep -q '^test result: ok\. [1-9]' log; then echo "$module passed"; else cat log; fi
  done
}
