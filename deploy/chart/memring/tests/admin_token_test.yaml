suite: the admin token
templates:
  - statefulset.yaml
tests:
  - it: gives the token to the node and to the commands in its pod
    set:
      auth.adminTokenSecret: cache-admin
    asserts:
      - contains:
          path: spec.template.spec.containers[0].env
          content: {name: MEMRING_ADMIN_TOKEN_FILE, value: /etc/memring/admin/token}
      - contains:
          path: spec.template.spec.containers[0].volumeMounts
          content: {name: admin-token, mountPath: /etc/memring/admin, readOnly: true}
      - contains:
          path: spec.template.spec.volumes
          content: {name: admin-token, secret: {secretName: cache-admin, items: [{key: token, path: token}]}}

  - it: needs no token by default
    asserts:
      - notContains:
          path: spec.template.spec.containers[0].env
          content: {name: MEMRING_ADMIN_TOKEN_FILE, value: /etc/memring/admin/token}
