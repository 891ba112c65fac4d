# OpenTofu's plan is empty after it has created objects of every kind, and again after it has updated a service.
docker swarm init --advertise-addr 10.98.0.1
cp "$CLIENTS_DIR/tests/opentofu.tf" .
tofu() { "$TOOLS/conda/bin/tofu" "$@" -no-color -input=false; }

tofu init -plugin-dir="$TOOLS/conda/plugins"
for release in one two; do
  export TF_VAR_release=$release
  tofu apply -auto-approve
  tofu plan -detailed-exitcode
done
