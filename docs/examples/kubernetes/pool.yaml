# SPDX-License-Identifier: Apache-2.0
#
# A pool of HTTP servers for the queue "chat", behind the Helm release "ringpost" in the namespace "queues".
# docs/how-to/http-servers.md is the guide. Replace the two images and the address of Prometheus.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: chat
  namespace: queues
spec:
  # The autoscaler sets `replicas`.
  # A rollout starts a new pod before it stops an old one. Without a spare GPU, add:
  #   strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector:
    matchLabels: {app.kubernetes.io/name: ringpost-relay, app.kubernetes.io/component: chat}
  template:
    metadata:
      labels:
        # Prometheus finds the relays by the first two labels.
        app.kubernetes.io/name: ringpost-relay
        app.kubernetes.io/instance: ringpost
        app.kubernetes.io/component: chat
    spec:
      # A request may take 10 minutes. The pod ends as soon as its last request has finished.
      # If you raise the front door's --timeout in the chart's http.args, raise this value and http.stopGraceSeconds too.
      terminationGracePeriodSeconds: 660
      automountServiceAccountToken: false
      enableServiceLinks: false
      initContainers:
        # With this restartPolicy, the server is a native sidecar, which gets SIGTERM only after the relay has exited.
        # Add your server's arguments, volumes and GPUs. Let it listen on 127.0.0.1:8080, so that no client bypasses the queue.
        - name: server
          restartPolicy: Always
          image: registry.example/model-server:1
      containers:
        - name: relay
          image: registry.example/ringpost-http:0.12.0
          args:
            - work
            - chat
            - --to=http://127.0.0.1:8080
            # A path that fails until the model is loaded.
            - --health=/health
            # The number of requests that one server runs at a time, such as llama.cpp's --parallel.
            - --slots=4
            - --servers=ringpost.queues.svc:4222
            - --cacert=/etc/ringpost-http/ca/ca.crt
            - --user=chat
            - --metrics=:2381
          env:
            - name: RINGPOST_PASSWORD
              valueFrom:
                secretKeyRef: {name: chat-login, key: password}
          ports:
            - {name: metrics, containerPort: 2381}
          # The relay is ready while its server is healthy, so a rollout waits until a new pod has loaded its model.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: ca, mountPath: /etc/ringpost-http/ca, readOnly: true}
      volumes:
        - name: ca
          secret: {secretName: tls, items: [{key: ca.crt, path: ca.crt}]}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: chat
  namespace: queues
spec:
  scaleTargetRef: {name: chat}
  minReplicaCount: 0
  # The most servers that you can afford.
  maxReplicaCount: 8
  pollingInterval: 5
  # The last pod stops when the query has given 0 for so many seconds.
  cooldownPeriod: 600
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring.svc:9090
        # The query gives the number of slots that the pool needs, so the threshold is the relay's --slots.
        threshold: "4"
        # An empty result is then an error, which leaves the pool as it is.
        ignoreNullValues: "false"
        query: |
          (
            # Requests that wait, requests that run, and slots that are held for clients that have left.
            # Without the last, a pool whose clients give up would look idle just when it is overloaded.
            sum({__name__=~"ringpost_queue_ready|ringpost_queue_in_flight|ringpost_http_relay_jobs_abandoned",
                 namespace="queues", queue="chat"}) > 0
            # Short requests can begin and end between two scrapes, and still need one slot.
            or sgn(sum(increase(ringpost_by_queue_enqueued_total{namespace="queues", queue="chat"}[2m])))
            # An idle queue has no metrics, but neither has a queue whose node Prometheus cannot reach.
            or (vector(0) unless on () up{namespace="queues", job="ringpost"} == 0)
          )
          # While Prometheus reaches no node, the demand is unknown, and the result is empty.
          and on () up{namespace="queues", job="ringpost"} == 1
