# The values of Bitnami's chart that this chart lacks. values.schema.json lets them pass, and README.md explains them.

# Harmless. The notes after an installation name those that are set.
ignored:
  - automountServiceAccountToken
  - diagnosticMode.args
  - diagnosticMode.command
  - enableServiceLinks
  - global.compatibility
  - global.security
  - heapSize
  - image.debug
  - kubeVersion
  - livenessProbe.probeCommandTimeout
  - metrics.service.type
  - nodeAffinityPreset.key
  - nodeAffinityPreset.values
  - podManagementPolicy
  - preAllocSize
  - readinessProbe.probeCommandTimeout
  - resourcesPreset
  - service.headless.publishNotReadyAddresses
  - service.ports.election
  - service.ports.follower
  - serviceAccount.automountServiceAccountToken
  - snapCount
  - startupProbe.probeCommandTimeout
  - tls.client.keystorePath
  - tls.client.truststorePath
  - tls.quorum.keystorePath
  - tls.quorum.truststorePath
  - tls.resources
  - tls.resourcesPreset
  - usePasswordFiles
  - volumePermissions

# Ignoring these would deploy something else than was asked for. Any value but Bitnami's default is an error.
unsupported:
  args: []
  command: [/scripts/setup.sh]
  diagnosticMode.enabled: false
  metrics.serviceMonitor.scheme: ""
  metrics.serviceMonitor.selector: {}
  metrics.serviceMonitor.tlsConfig: {}
  namespaceOverride: ""
  networkPolicy.allowExternalEgress: true
  networkPolicy.extraEgress: []
  networkPolicy.ingressNSMatchLabels: {}
  networkPolicy.ingressNSPodMatchLabels: {}
  nodeAffinityPreset.type: ""
  podAffinityPreset: ""
  service.extraPorts: []
  service.headless.servicenameOverride: ""
  service.sessionAffinityConfig: {}
  zooServers: ""
