suite: eviction
templates:
  - statefulset.yaml
  - configmap.yaml
set:
  eviction: adaptive
  namespaces:
    - {prefix: "session:", eviction: lru}
tests:
  - it: passes the policy to the nodes
    template: statefulset.yaml
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --eviction=adaptive

  - it: passes that of a namespace
    template: configmap.yaml
    asserts:
      - matchRegex:
          path: data["memring.toml"]
          pattern: eviction = "lru"
