# The scope and precedence of ARG, and the predefined arguments.
# Source: BuildKit's dockerfile_args_test.go; moby's TestBuildBuildTimeArg*.
. "$COMPAT_DIR/dockerfile.sh"

built_log --build-arg given=flag --build-arg blank= --build-arg http_proxy=http://proxy --build-arg NO_PROXY=direct \
  --build-arg undeclared=x <<'EOF'
ARG kind=box hidden=global shown="from $kind"
FROM "busy${kind}" AS base-linux
ARG inherited=parent
ENV both=env
FROM base-$TARGETOS
ARG shown given=default blank=default unset empty= TARGETARCH both
ARG late=arg
ENV late=env early=env
ARG early=arg
RUN env | grep -v -e ^HOSTNAME -e ^OTEL -e ^TRACE | sort >/log
EOF
