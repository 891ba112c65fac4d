# A volume is not populated with nocopy, if it has files, or if it is inherited.
# Source: moby TestRunVolumeCopyFlag and TestVolumesNoCopyData.
edit_image full 'mkdir a b c d; touch a/image b/image c/image d/image; chown 5:6 a b c d'
quiet docker run --name first -v used:/c -v /d busybox touch /c/.hidden
docker run --rm -v one:/a:nocopy --mount src=two,dst=/b,volume-nocopy --volumes-from first full \
  sh -c 'find /a /b /c /d | xargs stat -c "%n %u:%g"'
