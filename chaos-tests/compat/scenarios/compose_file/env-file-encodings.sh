# Each kind of env and label file with a byte order mark, CRLF, Latin-1, UTF-16 and a name without a value.
# Source: compose-go's dotenv tests, and docker/cli's pkg/kvfile.
printf '\xef\xbb\xbfA=bom\r\nB="crlf"\r\nC\r\n' >windows
printf '# caf\xe9\nA=caf\xe9\n' >latin1
printf '\xef\xbb\xbfA=utf16\r\n' | iconv -f UTF-8 -t UTF-16LE >utf16
export C=inherited

# shows SETTING [FLAG...]: prints the variables and labels of a service.
shows() {
  echo "services: {web: {image: busybox, $1}}" >compose.yaml
  docker compose "${@:2}" config --format json >config || { echo rejected && return; }
  python3 -c 'import json; web = json.load(open("config", "rb"))["services"]["web"]; print(ascii([web.get("environment"), web.get("labels")]))'
}

for file in windows latin1 utf16; do
  echo "== $file"
  cp $file .env
  echo ".env: $(shows 'environment: [A, B]')"
  rm .env
  echo "compose --env-file: $(shows 'environment: [A, B]' --env-file $file)"
  echo "env_file: $(shows "env_file: $file")"
  echo "raw: $(shows "env_file: [{path: $file, format: raw}]")"
  echo "label_file: $(shows "label_file: [$file]")"
  echo "{version: '3.8', services: {web: {image: busybox, env_file: $file}}}" >stack.yaml
  echo "stack: $(status docker stack config -c stack.yaml)"
  for flag in --env-file --label-file; do
    id=$(docker create $flag $file busybox) && docker inspect -f "$flag: {{json .Config.Env}} {{json .Config.Labels}}" "$id" || echo "$flag: rejected"
  done
done

printf '# caf\xe9\nservices: {web: {image: busybox}}\n' >compose.yaml
status docker compose config
