# Bind and tmpfs mounts of RUN.
# Source: BuildKit's testMountContext, testMountTmpfs, testMountDuplicate, testMountRWCache and testMountEnvVar.
. "$COMPAT_DIR/dockerfile.sh"

add_files file dir/inner
built_log <<'EOF'
FROM busybox
WORKDIR /work
ARG kind=TMPFS
RUN --mount=target=all --mount=src=file,dst=/one,from= --mount=source=dir,target=/rw,rw=True \
    --mount=type=$kind,target=/t,size=1m --mount=type=tmpfs,target=/ro,ro --mount=from=scratch,target=/none \
    cat all/file /one /rw/inner >>/log; printf '#!/bin/sh\necho executable' >/t/x; chmod +x /t/x; /t/x >>/log; \
    for dir in all /rw /t /ro; do touch $dir/new; echo $dir $? >>/log; done
RUN ls -d all /one /rw /t /ro /none >>/log; true
EOF
each_line built_log busybox <<'EOF'
RUN --mount=target=/src --mount=type=cache,target=/src/dir --mount=type=tmpfs,target=/tmp ls /src/dir /src >/log
RUN --mount=type=tmpfs,target=/t,size=0 --mount=type=cache,target=/c,ro touch /t/x /c/x 2>/log; true
RUN --mount=type=tmpfs,target=/m --mount=source=dir,target=/m ls /m >/log
EOF
