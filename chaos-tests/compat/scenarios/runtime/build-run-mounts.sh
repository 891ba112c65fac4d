# RUN mounts on dangling symlinks, and creates its working directory inside a mount.
# Source: the Dockerfile reference, "RUN --mount"; opencontainers/runc#5090.
edit_image links 'ln -s /run/lock var/lock; ln -s /missing/cache var/cache'
build_image built <<'END'
FROM links
RUN --mount=type=cache,target=/var/cache/apt --mount=type=tmpfs,target=/var/lock touch /var/cache/apt/x /var/lock/x
WORKDIR /app/src
RUN --mount=type=tmpfs,target=/app pwd >/result && stat -c %a /app >>/result
USER www-data
RUN echo $HOME $(id -G) $(umask) $(ls /.dockerenv /etc/mtab 2>/dev/null) >/tmp/user
END
docker run --rm built sh -c 'cat /result /tmp/user; find /missing /run -mindepth 1 2>/dev/null'
