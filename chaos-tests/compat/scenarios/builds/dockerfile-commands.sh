# The forms of CMD and ENTRYPOINT, and what a stage inherits.
# Source: BuildKit's dockerfile_cmd_test.go and parser/testfiles/jeztah-*; moby's TestBuildEmptyCmd and
# TestBuildEmptyEntrypoint.
. "$COMPAT_DIR/dockerfile.sh"

each_line built_config busybox <<'EOF'
ENTRYPOINT ["a", "\u00e9 $b"]
CMD ['single']\nSHELL ["/bin/ash", "-ec"]\nENTRYPOINT ["open"
CMD\nENTRYPOINT\nRUN
ENTRYPOINT []\nCMD [""]
CMD ["a"] # comment
EOF
