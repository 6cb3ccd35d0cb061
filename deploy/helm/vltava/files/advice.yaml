# What templates/_unknown.tpl refuses, and what it advises.

# The properties of each object that values.schema.json leaves open. A test compares the two.
known:
  "": [affinity, allowUnreadyAtRevision, clusterDomain, commonLabels, config, connect, console, containerSecurityContext,
       controllerPort, enabled, external, extraEnvVars, extraEnvVarsCM, extraEnvVarsSecret, extraVolumeMounts, extraVolumes,
       fullnameOverride, global, image, listeners, metrics, nameOverride, networkPolicy, nodeSelector, persistence, podAnnotations,
       podLabels, podSecurityContext, priorityClassName, provisioning, rack, replicas, resources, sasl, scaling, schemaRegistry,
       serviceAccountName, storage, tieredStorage, tls, tolerations, topologySpreadConstraints, useGlobal, voters]
  image: [digest, pullPolicy, pullSecrets, registry, repository, tag]
  metrics: [prometheusRule, serviceMonitor, tokenSecretName]
  metrics.prometheusRule: [enabled, labels, namespace]
  metrics.serviceMonitor: [enabled, interval, labels, metricRelabelings, namespace, relabelings, scrapeTimeout]
  networkPolicy: [allowExternal, allowExternalEgress, enabled, extraEgress, extraIngress, ingressNSMatchLabels,
                  ingressNSPodMatchLabels, ingressPodMatchLabels]
  persistence: [enabled, existingClaim]
  provisioning: [allowDestructive, enabled, extraEnvVars, extraEnvVarsCM, extraEnvVarsSecret, extraVolumeMounts, extraVolumes,
                 file, podAnnotations, podLabels]
  sasl: [acls, secretName]
  tls: [combinedKey, secretName, subject]

# Patterns of Bitnami's values, without a leading `controller.` or `broker.`. The first match applies.
advice:
  - values: replicaCount|controllerOnly|minId|minBrokerId|autoscaling
    instead: use replicas for all brokers, and voters for how many of them are also controllers
  - values: persistence\.size
    instead: use storage.size
  - values: persistence\.storageClass
    instead: use storage.className
  - values: persistence(\..*)?|persistentVolumeClaimRetentionPolicy
    instead: use only persistence.enabled, persistence.existingClaim, storage.size, storage.className and storage.deleteClaims, at the top level
  - values: listeners|advertisedListeners|auth|allowPlaintextListener|listenerSecurityProtocolMap|interBrokerListenerName
    instead: remove it for PLAINTEXT, or use tls.secretName and sasl.secretName; the list `listeners` can set both for each listener
  - values: sasl\.(enabledMechanisms|oauthbearer)
    instead: use config, with sasl.enabled.mechanisms and sasl.oauthbearer.*
  - values: sasl\..*
    instead: use sasl.secretName for the super user, and provisioning.file for other users
  - values: tls\..*
    instead: use tls.secretName, a Secret with tls.crt, tls.key and ca.crt
  - values: externalAccess
    instead: use external.enabled and external.type, with sasl.secretName or external.authentication; load balancers are discovered unless you set external.loadBalancerIPs or external.domain
  - values: service|containerPorts|extraContainerPorts|hostNetwork
    instead: use listeners for other ports, and external for access from outside
  - values: zookeeper.*|externalZookeeper|.*[kK]raft.*|clusterId|quorumBootstrapServers|interBrokerProtocolVersion
    instead: remove it; the first pods form the quorum, and voters says how many
  - values: secretConfig|existingSecretConfig
    instead: use extraEnvVarsSecret, a Secret with KAFKA_* entries
  - values: .*[lL]og4j.*|logPersistence|image\.debug
    instead: brokers log to standard error; set the level with VLTAVA_LOG in extraEnvVars
  - values: extraConfig.*|overrideConfiguration|existingConfigmap|log[A-Z].*|logsDirs|num[A-Z].*|socket.*|.*ReplicationFactor|transactionState.*|.*TopicsEnable|deleteTopicEnable|maxMessageBytes|authorizerClassName|allowEveryoneIfNoAclFound|superUsers
    instead: use config, a map of broker settings by their Kafka names
  - values: heapOpts|resourcesPreset
    instead: use resources; there is no JVM
  - values: brokerRack.*
    instead: use rack.fromNode
  - values: .*AffinityPreset|topologyKey
    instead: use affinity, whose default prefers a different node for each broker
  - values: serviceAccount|rbac|automountServiceAccountToken
    instead: use serviceAccountName for an existing account; the chart creates the roles that its values need
  - values: volumePermissions|defaultInitContainers
    instead: remove it; podSecurityContext.fsGroup owns the volume
  - values: namespaceOverride
    instead: use Helm's --namespace
  - values: commonAnnotations
    instead: use podAnnotations and external.annotations
  - values: metrics\.(jmx|kafka)
    instead: use metrics.serviceMonitor.enabled; brokers serve their metrics without an exporter
  - values: metrics\.serviceMonitor\..*
    instead: metrics.serviceMonitor has namespace, labels, interval, scrapeTimeout, relabelings and metricRelabelings
  - values: metrics\.prometheusRule\..*
    instead: metrics.prometheusRule.enabled creates Vltava's alerts; put yours into a PrometheusRule of your own
  - values: networkPolicy\..*
    instead: use networkPolicy.extraIngress and networkPolicy.extraEgress
  - values: provisioning\.topics
    instead: move the list to provisioning.file.topics
  - values: provisioning\..*
    instead: use provisioning.file, which has topics, users and ACLs; see docs/operate/apply.md
  - values: .*Probe|pdb|updateStrategy|podManagementPolicy|minReadySeconds|terminationGracePeriodSeconds|enableServiceLinks|command|args|lifecycleHooks
    instead: remove it; the chart sets it, so that updates are safe
  - values: sidecars|initContainers|extraInit|extraDeploy|hostAliases|hostIPC|dnsPolicy|dnsConfig|schedulerName|runtimeClassName|diagnosticMode|serviceBindings|kubeVersion|apiVersions|usePasswordFiles
    instead: the chart has no such value; use a parent chart or a post-renderer
