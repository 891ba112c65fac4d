# nginx in front of an application in the same pod, with an Ingress and a nightly job.
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
data:
  greeting: Hello
  site: |
    server {
      listen 8080;
      location / {
        proxy_pass http://127.0.0.1:9000;
        proxy_set_header Host $host;
      }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      initContainers:
        - name: render
          image: busybox
          command: [sh, -c, 'echo "$GREETING from $POD" >/pages/index.html']
          env:
            - name: GREETING
              valueFrom:
                configMapKeyRef: {name: web, key: greeting}
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          volumeMounts: [{name: pages, mountPath: /pages}]
        # A sidecar, which starts before nginx and stops after it.
        - name: app
          image: busybox
          restartPolicy: Always
          command: [sh, -c, "trap exit TERM; httpd -f -p 127.0.0.1:9000 -h /pages & wait"]
          volumeMounts: [{name: pages, mountPath: /pages, readOnly: true}]
      containers:
        - name: nginx
          image: nginx
          command: [nginx, -g, "daemon off;"]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe:
            httpGet: {path: /, port: http}
            periodSeconds: 1
            timeoutSeconds: 5
          volumeMounts: [{name: site, mountPath: /etc/nginx/sites-enabled}]
      volumes:
        - name: pages
          emptyDir: {}
        - name: site
          configMap:
            name: web
            items: [{key: site, path: default}]
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
spec:
  rules:
    - host: shop.localhost
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: web
                port: {number: 80}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: report
              image: busybox
              command: [sh, -c, "timeout 5 wget -qO- http://web.default.svc.cluster.local/; exit $?"]
