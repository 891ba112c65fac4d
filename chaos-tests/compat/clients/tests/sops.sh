# Orca decrypts what the real sops has encrypted, whatever the file's name.
mkdir bin
ln -s "$TOOLS/conda/bin/sops" "$TOOLS/debian/usr/bin/age-keygen" bin
export PATH=$PWD/bin:$PATH SOPS_AGE_KEY_FILE=$PWD/age.key XDG_CACHE_HOME=$PWD/cache
age-keygen -o age.key

# encrypt FORMAT TEXT: writes the file FORMAT.
encrypt() {
  printf %b "$2" | sops --encrypt --age "$(age-keygen -y age.key)" --input-type "$1" --output-type "$1" /dev/stdin >"$1"
}
encrypt_all() {
  encrypt dotenv 'A=hunter2\n'
  encrypt yaml 'B: "$x #y"\n'
  encrypt json '{"C": 3}'
  encrypt ini '[s]\nd = 4\n'
  encrypt binary 'x\0\0377'
}

encrypt_all
cat >compose.yml <<'YAML'
name: shop
services:
  web:
    image: busybox
    command: sleep 600
    stop_grace_period: 0s
    env_file: [dotenv, yaml, json]
    secrets: [dotenv, yaml, json, ini, binary]
secrets: {dotenv: {file: dotenv}, yaml: {file: yaml}, json: {file: json}, ini: {file: ini}, binary: {file: binary}}
YAML
"$ORCA" up -d
prints 'hunter2 $x #y 3' docker exec shop-web-1 sh -c 'echo "$A $B $C"'
for format in dotenv yaml json ini binary; do
  cmp <(docker exec shop-web-1 cat /run/secrets/$format) <(sops -d --input-type $format --output-type $format $format)
done

container=$(docker ps -q)
encrypt_all
"$ORCA" up -d
prints "$container" docker ps -q

printf 'FROM busybox\nRUN --mount=type=secret,id=a grep -q hunter2 /run/secrets/a\n' >Dockerfile
"$ORCA" build --secret id=a,src=dotenv .

SOPS_AGE_KEY_FILE=/dev/null rejects 'sops has no key' "$ORCA" secret create key binary
sed 1d dotenv >edited
rejects 'changed without sops' "$ORCA" secret create key edited

# A published env file stays encrypted, and even `config` asks before it uses the key.
start_registry
echo 'services: {web: {image: busybox, env_file: dotenv}}' >app.yml
"$ORCA" compose -f app.yml publish -y --with-env 127.0.0.1:5000/app
rejects 'needs your SOPS keys' "$ORCA" compose -f oci://127.0.0.1:5000/app config
ORCA_TRUST_REMOTE_COMPOSE=1 "$ORCA" compose -f oci://127.0.0.1:5000/app config | grep hunter2
rejects '' grep -r hunter2 "$HOST_DIR/registry" cache
