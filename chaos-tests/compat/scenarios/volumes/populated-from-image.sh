# A new volume gets the image's files with their owners, modes, links and times, and the directory's owner and mode.
# Source: moby TestRunCopyVolumeUIDGID and TestRunCopyVolumeContent.
edit_image full 'mkdir -p data/sub; cd data; echo text >file; ln file hard; ln -s /etc/passwd soft; mkfifo fifo
  chown -h 5:6 . file soft; chmod 4750 file; chmod 2770 .; touch -d @1000000000 file sub'
docker run --rm -v named:/data full sh -c 'stat -c "%N %F %u:%g %a" /data /data/*; stat -c "%h %Y" /data/file; stat -c %Y /data/sub'
docker run --rm -v fresh:/missing -u 1000 full stat -c '%u:%g %a' /missing
