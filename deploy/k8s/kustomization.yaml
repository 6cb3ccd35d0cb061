# Also apply rollout-policy.yaml, once per Kubernetes cluster: without it, an update may stop a second broker.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: vltava
resources:
  - namespace.yaml
  - services.yaml
  - statefulset.yaml
  - pod-disruption-budget.yaml
images:
  - name: vltava
    newTag: latest
