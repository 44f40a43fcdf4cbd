suite: copies of cold items
templates:
  - statefulset.yaml
  - configmap.yaml
release:
  name: r
tests:
  - it: passes no flag by default
    template: statefulset.yaml
    asserts:
      - notMatchRegex:
          path: spec.template.spec.containers[0].args[*]
          pattern: cold-replicas

  - it: passes the number to the nodes
    template: statefulset.yaml
    set:
      coldCopies: 1
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --cold-replicas=1

  - it: accepts as many as there are copies
    template: statefulset.yaml
    set:
      coldCopies: 3
      namespaces:
        - {prefix: a, coldCopies: 3}
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --cold-replicas=3

  - it: writes the number of each namespace that has one
    template: configmap.yaml
    set:
      namespaces:
        - {prefix: a, coldCopies: 2}
        - {prefix: b, read: one}
    asserts:
      - equal:
          path: data["memring.toml"]
          value: |
            [[namespace]]
            prefix = "a"
            cold_replicas = 2

            [[namespace]]
            prefix = "b"
            read = "one"

  - it: refuses more than there are copies
    template: statefulset.yaml
    set:
      copies: 2
      coldCopies: 3
    asserts:
      - failedTemplate:
          errorMessage: "memring: coldCopies 3 is more than copies 2"

  - it: refuses more than there are copies in a namespace
    template: statefulset.yaml
    set:
      namespaces:
        - {prefix: a, coldCopies: 4}
    asserts:
      - failedTemplate:
          errorMessage: "memring: namespaces a: coldCopies 4 is more than copies 3"

  - it: refuses zero
    template: statefulset.yaml
    set:
      coldCopies: 0
    asserts:
      - failedTemplate:
          errorPattern: coldCopies
