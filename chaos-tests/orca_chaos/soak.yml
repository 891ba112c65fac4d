# A writer without privileges. It exits at the first write that fails, and is not restarted.
services:
  db:
    image: busybox
    user: "999"
    x-orca-fs-group: 999
    command:
      - sh
      - -ec
      - |
        count=0
        while :; do
          dd if=/dev/urandom of=/data/rows$$((count % 8)) bs=256k count=1 conv=fsync
          count=$$((count + 1))
          echo $$count >/data/next
          mv /data/next /data/count
          sleep 0.5
        done
    stop_grace_period: 0s
    volumes: ["data:/data"]
    logging: { options: { max-size: 64k, max-file: "2" } }
    deploy:
      restart_policy: { condition: none }
      placement: { constraints: [node.role == manager] }

volumes:
  data:
    x-orca-backup: { target: nas, schedule: "* * * * *", keep: { last: 3 } }
