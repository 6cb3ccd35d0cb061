# A name for each pod. Brokers find each other by it before they are ready: a quorum cannot form otherwise.
apiVersion: v1
kind: Service
metadata:
  name: vltava-headless
spec:
  selector:
    app.kubernetes.io/name: vltava
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: kafka
      port: 9092
    - name: controller
      port: 9093
    - name: http
      port: 9644
---
# Where clients begin: any broker that is ready. From then on they connect to the names in the headless service.
apiVersion: v1
kind: Service
metadata:
  name: vltava
spec:
  selector:
    app.kubernetes.io/name: vltava
  ports:
    - name: kafka
      port: 9092
      targetPort: kafka
    - name: schema-registry
      port: 8081
      targetPort: schema-registry
