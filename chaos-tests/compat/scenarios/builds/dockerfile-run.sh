# The user, environment and network of RUN, and what it leaves in the image.
# Source: BuildKit's testUser, testIgnoreEntrypoint, testDockerfileCheckHostname and testRunNoNetwork; moby's
# TestBuildVolumesRetainContents.
. "$COMPAT_DIR/dockerfile.sh"

built_log <<'EOF'
FROM busybox
ENTRYPOINT ["/missing"]
VOLUME /data
STOPSIGNAL KILL
RUN mkdir -p /data && echo kept >/data/file && touch /log && chmod 666 /log && \
    echo app:x:50:51::/home/app: >>/etc/passwd && echo extra:x:52:app >>/etc/group
USER app
RUN --network=none echo $(id -G) $HOME $(hostname) $(umask) $(cat /data/file) $(ls /sys/class/net | grep -c eth) >>/log
USER 77
SHELL ["env", "by=shell", "sh", "-c"]
RUN echo $(id -u) $(id -G) $HOME $by >>/log
USER $none
WORKDIR /gone
RUN ["rmdir", "/gone"]
RUN echo $(id -u) $PWD $(cat) >>/log
EOF
