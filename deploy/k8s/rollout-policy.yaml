# Pauses the rolling update of a Vltava StatefulSet while another of its pods is unready. With podManagementPolicy: Parallel,
# the StatefulSet controller waits only for the ordinals above the pod that it replaces, and so would stop a second voter.
#
# Apply this once per Kubernetes cluster (1.30 or later). It covers the chart and these manifests, in every namespace.
#
# kustomization.yaml leaves it out, so that `kubectl delete -k` keeps it. Once the binding has been deleted, an API server may
# no longer see changes of StatefulSets until it restarts: https://github.com/kubernetes/kubernetes/issues/130887
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: vltava-rollout
spec:
  failurePolicy: Fail
  paramKind:
    apiVersion: apps/v1
    kind: StatefulSet
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: vltava
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [DELETE]
  matchConditions:
    # An operator can always delete a pod. The second name is used where controllers have no service accounts.
    - name: deleted-by-the-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: owned-by-this-stateful-set
      expression: >-
        has(oldObject.metadata.ownerReferences) && !has(params.metadata.deletionTimestamp) &&
        oldObject.metadata.ownerReferences.exists(owner, owner.uid == params.metadata.uid)
    # A broker that runs may vote even if it is unready. One that does not run may be replaced at any time.
    - name: running
      expression: >-
        has(oldObject.status.containerStatuses) &&
        oldObject.status.containerStatuses.exists(container, container.name == 'broker' && has(container.state.running))
    - name: one-of-several
      expression: params.spec.replicas > 1
    - name: not-removed-by-scaling
      expression: int(oldObject.metadata.labels['apps.kubernetes.io/pod-index']) < params.spec.replicas
  variables:
    - name: readyPods
      expression: "has(params.status.readyReplicas) ? params.status.readyReplicas : 0"
    # The controller deletes before it updates its status, so readyReplicas may still count a pod that has just turned
    # unready. Only a broker that has not been ready since it started is known to be among the uncounted pods.
    - name: neverReady
      expression: >-
        oldObject.status.conditions.exists(condition, condition.type == 'Ready' && condition.status != 'True' &&
          oldObject.status.containerStatuses.exists(container, container.name == 'broker' &&
            timestamp(condition.lastTransitionTime) <= timestamp(container.state.running.startedAt)))
  validations:
    # status.replicas also counts the pods that scaling has yet to remove.
    - expression: >-
        [params.spec.replicas, params.status.replicas].all(pods, pods - variables.readyPods <= (variables.neverReady ? 1 : 0))
      reason: Forbidden
      message: the update waits until every broker is ready; if an unready pod needs the update, delete that pod
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: vltava-rollout
spec:
  policyName: vltava-rollout
  validationActions: [Deny]
  # Every StatefulSet in the pod's namespace.
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
