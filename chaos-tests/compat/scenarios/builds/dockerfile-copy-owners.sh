# The owners that COPY and WORKDIR give to files.
# Source: BuildKit's testCopyChown*, testWorkdirUser and readUser.
. "$COMPAT_DIR/dockerfile.sh"

add_files file dir/file
built_files <<'EOF'
FROM scratch AS source
COPY --chown=5:6 dir /dir
FROM scratch
COPY --chown=root:root file /root
COPY --chown=nonroot:nonroot file /no-database
COPY <<passwd <<group /etc/
app:x:10:11::/:
passwd
staff:x:12:
group
ARG group=staff
COPY --chown=app file /new/name
COPY --chown=10 file /number
COPY --chown=7:$group dir /new
COPY --chown=unknown file /unknown-user
COPY --chown=app:unknown file /unknown-group
COPY --chown=app:root file /root-group
COPY --chown=:12 file /only-group
COPY --chown=7: file /only-user
COPY --from=source /dir /kept
COPY --from=source --chown=$none /dir/file /empty-flag
USER app
COPY file /ignores-user
WORKDIR /home/app
USER unknown
WORKDIR /home/unknown
EOF
