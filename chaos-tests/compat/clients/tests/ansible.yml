- hosts: localhost
  gather_facts: false
  tasks:
    - community.docker.docker_swarm:
        advertise_addr: 10.98.0.1
        labels: {site: north}
        election_tick: 20
        snapshot_interval: 5000
        task_history_retention_limit: 2

    - community.docker.docker_node:
        hostname: "{{ lookup('pipe', 'docker node ls -q') }}"
        labels: {disk: ssd}

    - community.docker.docker_network:
        name: local
        labels: {team: shop}
        driver_options: {com.docker.network.driver.mtu: 1400}
        ipam_config:
          - {subnet: 10.71.0.0/24, gateway: 10.71.0.254, iprange: 10.71.0.0/25, aux_addresses: {printer: 10.71.0.9}}
        appends: true

    - community.docker.docker_network:
        name: back
        driver: overlay
        attachable: true
        driver_options: {encrypted: ""}
        ipam_config: [{subnet: 10.72.0.0/24}]
        appends: true

    - community.docker.docker_volume:
        name: data
        labels: {team: shop}
        driver_options: {type: tmpfs, device: tmpfs, o: size=1m}
        recreate: options-changed

    - community.docker.docker_secret: {name: token, data: hunter2, labels: {team: shop}}

    - community.docker.docker_config: {name: settings, data: blue, template_driver: golang}

    - community.docker.docker_container:
        name: rich
        image: busybox
        command: [sleep, 1d]
        env: {Z: "1", A: ""}
        init: false
        stop_signal: KILL
        restart_policy: on-failure
        restart_retries: 2
        memory: 64m
        cpus: 0.5
        capabilities: [net_admin]
        devices: ["/dev/null:/dev/sink:wr"]
        etc_hosts: {db: 10.0.0.9}
        healthcheck: {test: "true", interval: 1m}
        log_driver: json-file
        log_options: {max-size: 1m}
        mounts: [{type: bind, source: /usr, target: /mnt, propagation: rprivate}]
        networks: [{name: local, aliases: [www], ipv4_address: 10.71.0.200}]
        published_ports: ["8081:80", "127.0.0.1::53/udp"]
        security_opts: ["no-new-privileges:true"]
        tmpfs: ["/run:rw,size=1024k"]
        ulimits: ["nproc:500:600", "nofile:100:200"]
        volumes: ["data:/data:rw", /scratch]

    - community.docker.docker_swarm_service: {name: plain, image: "busybox:latest", replicas: 0}

    - community.docker.docker_swarm_service:
        name: rich
        image: busybox:latest
        command: sleep
        args: [1d]
        env: [Z=1, A=]
        init: false
        stop_signal: KILL
        stop_grace_period: 10s
        cap_add: [net_admin]
        hosts: {db: 10.0.0.9}
        healthcheck: {test: "true", interval: 1s}
        secrets: [{secret_name: token, filename: /run/secrets/password}]
        configs: [{config_name: settings, filename: app.conf}]
        mounts:
          - {type: bind, source: /usr, target: /mnt, propagation: rprivate}
          - {type: volume, source: cache, target: /cache/, driver_config: {name: local, options: {type: tmpfs, device: tmpfs}}}
        networks: [{name: back, aliases: [www]}]
        publish: [{published_port: 8080, target_port: 80}]
        limits: {cpus: 0.5, memory: 64M}
        placement: {constraints: [node.labels.disk == ssd], preferences: [{spread: node.labels.rack}]}
        restart_config: {condition: on-failure, delay: 3s}
        update_config: {parallelism: 2, max_failure_ratio: 0.1}
        rollback_config: {parallelism: 1, order: stop-first}
        logging: {driver: json-file, options: {max-size: 1m}}
