# A node with a volume, for clients that connect to larder:6379. The password comes from the secret of the Redis that it replaces.
apiVersion: v1
kind: Service
metadata:
  name: larder
spec:
  selector:
    app: larder
  ports:
    - port: 6379
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: larder
spec:
  serviceName: larder
  selector:
    matchLabels:
      app: larder
  template:
    metadata:
      labels:
        app: larder
    spec:
      containers:
        - name: larder
          image: larder                # built from examples/Dockerfile
          ports:
            - containerPort: 6379
          env:
            - name: LARDER_REQUIREPASS
              valueFrom: &password
                secretKeyRef:
                  name: cache-redis    # the name that the Redis Helm chart uses
                  key: redis-password
            - name: LARDER_MASTERAUTH  # to replicate from that Redis
              valueFrom: *password
            - name: REDISCLI_AUTH      # for redis-cli in the pod
              valueFrom: *password
          readinessProbe:
            exec:
              command: [sh, -c, "redis-cli ping | grep PONG"]
          resources:
            limits:
              memory: 1Gi              # keys may use three quarters of it
          volumeMounts:
            - name: data
              mountPath: /data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
