# A mount on a dangling symlink, or below one, is made where the symlink leads.
# Source: runc tests/integration/mounts.bats ("bind mount through a dangling symlink component").
edit_image links 'ln -s /usr/share/zoneinfo/UTC etc/localtime; ln -s /run/lock var/lock; ln -s ../../../../srv/data var/data
  ln -s second first; ln -s /end second'
echo zone >zone
docker run --rm -v "$PWD/zone:/etc/localtime:ro" --tmpfs /var/lock -v data:/var/data/below -v /first links \
  sh -c 'cat /etc/localtime; cut -d" " -f2 /proc/mounts | grep -vE "^/(proc|sys|dev|etc|$)" | sort'
