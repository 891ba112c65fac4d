# Unpacks $size bytes of input into an executable, prints its path, and deletes it when the input ends.
# The file is next to its final place, because /tmp may be small or mounted noexec.
file=$(mktemp /usr/local/bin/.orca-XXXXXX)
trap 'rm -f "$file"' EXIT
trap 'exit 1' HUP INT PIPE TERM

head -c "$size" | gzip -d >"$file"
chmod 755 "$file"
echo "$file"
cat >/dev/null
