suite: extraNamespaces
templates:
  - configmap.yaml
  - statefulset.yaml
tests:
  - it: changes single keys, and appends new prefixes
    template: configmap.yaml
    set:
      namespaces:
        - {prefix: "b:", read: one, coldCopies: 1, memoryMin: 10%, memoryMax: 50%}
      extraNamespaces:
        "a:": {write: all, memoryMin: 100Mi}
        "b:": {coldCopies: 2, memoryMax: ""}
    asserts:
      - equal:
          path: data["memring.toml"]
          value: |
            [[namespace]]
            prefix = "b:"
            read = "one"
            cold_replicas = 2
            memory_min = "10%"

            [[namespace]]
            prefix = "a:"
            write = "all"
            memory_min = "100Mi"

  - it: gives the pods their file without a list
    template: statefulset.yaml
    set:
      extraNamespaces:
        a: {read: one}
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --config=/etc/memring/config/memring.toml
      - contains:
          path: spec.template.spec.containers[0].volumeMounts
          content: {name: config, mountPath: /etc/memring/config, readOnly: true}
      - exists:
          path: spec.template.metadata.annotations["checksum/config"]

  - it: needs no file if all entries are removed
    set:
      namespaces:
        - {prefix: a, read: one}
      extraNamespaces:
        a: {enabled: false}
        b: {enabled: false}
    asserts:
      - template: configmap.yaml
        hasDocuments:
          count: 0
      - template: statefulset.yaml
        notContains:
          path: spec.template.spec.containers[0].args
          content: --config=/etc/memring/config/memring.toml

  - it: checks the minimums of both together
    template: statefulset.yaml
    set:
      namespaces:
        - {prefix: a, memoryMin: 768Mi}
      extraNamespaces:
        b: {memoryMin: 512Mi}
    asserts:
      - failedTemplate:
          errorMessage: "memring: namespaces: their memoryMin come to 1280 Mi, more than memory 1Gi"

  - it: refuses the keys of the configuration file
    template: statefulset.yaml
    set:
      extraNamespaces:
        a: {memory_min: 10%}
    asserts:
      - failedTemplate:
          errorPattern: memory_min

  - it: reads a share without a unit as MiB, or as bytes if no node has that many MiB
    template: configmap.yaml
    set:
      memory: 4Gi
      extraNamespaces:
        a: {memoryMin: 512, memoryMax: 1073741824}
        b: {memoryMin: "536870912", memoryMax: 2000000}
    asserts:
      - matchRegex:
          path: data["memring.toml"]
          pattern: (?s)min = "512".*max = "1048576k".*min = "524288k".*max = "2000000"

  - it: reads the other sizes in bytes too
    template: statefulset.yaml
    set:
      memory: 4294967296
      hintMemory: 67108864
    asserts:
      - contains:
          path: spec.template.spec.containers[0].args
          content: --memory-limit=4096m
      - contains:
          path: spec.template.spec.containers[0].args
          content: --hint-memory=64m
