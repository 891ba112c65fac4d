# Secret mounts of RUN.
# Source: BuildKit's dockerfile_secrets_test.go and dispatchSecret.
. "$COMPAT_DIR/dockerfile.sh"

echo hush >secret
: >empty
built_log --secret id=key,src=secret --secret id=team/token,src=secret --secret id=empty,src=empty <<'EOF'
FROM busybox
WORKDIR /work
RUN --mount=type=secret,id=key,required=True --mount=type=secret,id=team/token --mount=type=secret,id=absent \
    --mount=type=secret,id=empty --mount=type=secret,target=/etc/key,uid=1,gid=2,mode=0440 \
    --mount=type=secret,source=key,target=relative --mount=type=ssh \
    stat -c '%n %u:%g %a %s' /run/secrets/* /etc/key relative >>/log
RUN ls -d /run/secrets /etc/key relative >>/log; true
EOF
each_line try_build busybox <<<'RUN --mount=type=secret,id=absent,required true'
