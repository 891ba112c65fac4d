# Prometheus, as a task with a read-only socket, discovers tasks, services, nodes and containers, and scrapes the tasks.
web_image
program_image prometheus "$TOOLS/debian/usr/bin/prometheus"
docker swarm init --advertise-addr 10.98.0.1
source='host: "unix:///var/run/docker.sock", refresh_interval: 1s'
cat >prometheus.yml <<EOF
global: {scrape_interval: 1s}
scrape_configs:
  - job_name: tasks
    dockerswarm_sd_configs: [{$source, role: tasks}]
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_task_desired_state], regex: running, action: keep}
      - {source_labels: [__meta_dockerswarm_service_label_scrape], regex: "true", action: keep}
  - {job_name: services, dockerswarm_sd_configs: [{$source, role: services}]}
  - {job_name: nodes, dockerswarm_sd_configs: [{$source, role: nodes}]}
  - {job_name: containers, docker_sd_configs: [{$source}]}
EOF
cat >compose.yml <<'EOF'
services:
  prometheus:
    image: prometheus
    user: nobody
    x-orca-api-role: viewer
    command: --config.file=/prometheus.yml --storage.tsdb.path=/tmp/data
    configs: [prometheus.yml]
    ports: ["9090:9090"]
  web:
    image: web
    environment: {TEXT: replica 1}
    deploy: {replicas: 2, labels: {scrape: "true"}}
configs:
  prometheus.yml: {file: prometheus.yml}
EOF
timeout 300 "$ORCA" stack deploy -c compose.yml app
trap 'docker service logs --tail 10 app_prometheus' EXIT
docker run -d --name single -l team=shop web

api() { curl -sf -m 5 "http://10.98.0.1:9090/api/v1/$1" | jq -r "$2"; }

# discovered JOB LABEL: prints the distinct values of a meta label among the job's targets.
discovered() {
  api targets "[.data.activeTargets[] | select(.scrapePool == \"$1\").discoveredLabels.__meta_$2 // empty] | unique[]" | xargs
}

retry prints '1 2' discovered tasks dockerswarm_task_slot
retry prints running discovered tasks dockerswarm_task_state
prints testhost discovered tasks dockerswarm_node_hostname
prints app_default discovered tasks dockerswarm_network_name
retry prints 'app_prometheus app_web' discovered services dockerswarm_service_name
retry prints 10.98.0.1 discovered nodes dockerswarm_node_address
retry prints shop discovered containers docker_container_label_team
docker service scale -d app_web=3
retry prints 3 api 'query?query=sum(replica%7Bjob=%22tasks%22%7D)' '.data.result[0].value[1]'
