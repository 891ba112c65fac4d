# An image whose /etc/hosts, /etc/resolv.conf and /etc/hostname are dangling symlinks runs and can be built on.
# Source: containers/podman#25947.
edit_image linked 'ln -s ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf; ln -s /no/hosts etc/hosts
  ln -s /no/hostname etc/hostname; ln -s /no/mtab etc/mtab'
docker run --rm -h name linked sh -c 'stat -c "%N %F" /etc/resolv.conf /etc/hosts /etc/mtab; cat /etc/hostname; ls /run'
build_image built <<'END'
FROM linked
RUN grep -q localhost /etc/hosts && grep -q nameserver /etc/resolv.conf && touch /done
END
docker run --rm built ls /done
