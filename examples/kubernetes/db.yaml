# PostgreSQL with streaming replication. db-0 is the primary, and the others follow it.
apiVersion: v1
kind: Secret
metadata:
  name: db
stringData:
  password: change-this-password
---
# Gives each replica a name, such as db-0.db.
apiVersion: v1
kind: Service
metadata:
  name: db
spec:
  clusterIP: None
  selector: {app: db}
  ports: [{name: postgres, port: 5432}]
---
# Spreads read-only queries over the replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: db-read
spec:
  selector: {app: db}
  ports: [{port: 5432, targetPort: postgres}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  serviceName: db
  replicas: 3
  selector:
    matchLabels: {app: db}
  template:
    metadata:
      labels: {app: db}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, runAsNonRoot: true, fsGroup: 999}
      initContainers:
        - name: prepare
          image: postgres
          command:
            - sh
            - -ec
            - |
              # The directory gets its name only when it is complete.
              if [ ! -d "$PGDATA" ]; then
                rm -rf /data/new
                if [ "$POD" = db-0 ]; then
                  initdb -D /data/new --auth=scram-sha-256 --pwfile=/secret/password
                  printf 'host %s all all scram-sha-256\n' all replication >>/data/new/pg_hba.conf
                else
                  until pg_basebackup -h db-0.db -D /data/new --checkpoint=fast; do sleep 1; done
                  touch /data/new/standby.signal
                fi
                mv /data/new "$PGDATA"
              fi
          env: &env
            - {name: PATH, value: "/usr/lib/postgresql/15/bin:/usr/bin:/bin"}
            - {name: PGDATA, value: /data/postgres}
            - {name: PGCONNECT_TIMEOUT, value: "5"}
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef: {name: db, key: password}
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secret, mountPath: /secret}
      containers:
        - name: postgres
          image: postgres
          command:
            - sh
            - -ec
            # PostgreSQL refuses the write permission that fsGroup adds.
            - chmod 700 "$PGDATA"; exec postgres "$@"
            - postgres
          args:
            - --listen_addresses=*
            - --primary_conninfo=host=db-0.db.default.svc.cluster.local application_name=$(POD)
            - --wal_keep_size=256MB
            - --wal_receiver_timeout=15s
            - --wal_retrieve_retry_interval=1s
            - --work_mem=4MB
          env: *env
          ports: [{name: postgres, containerPort: 5432}]
          readinessProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1]
            periodSeconds: 1
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: secret
          secret: {secretName: db, defaultMode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
