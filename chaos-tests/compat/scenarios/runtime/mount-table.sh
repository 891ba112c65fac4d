# The default mounts, with their types and options.
# Source: moby oci/defaults.go.
docker run --rm busybox awk '$2 ~ /^\/(proc|sys|dev|dev\/[a-z]+|proc\/sys)$/ {
  gsub(/,(inode64|seclabel)/, "", $4); print $1, $2, $3, $4 }' /proc/mounts | sort -k2
docker run --rm busybox awk '$5 == "/etc/hosts" { print $5, substr($6, 1, 2), substr($7, 1, 6) }' /proc/self/mountinfo
