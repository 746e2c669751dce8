# The same cluster with a volume for each pod, so that its data survives a stop of all pods.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - target:
      kind: StatefulSet
      name: kvd
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: KVD_DATA_DIR
          value: /var/lib/kvd
      - op: add
        path: /spec/template/spec/containers/0/envFrom
        value:
          - configMapRef:
              name: kvd-start
              optional: true
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value:
          name: data
          mountPath: /var/lib/kvd
      - op: add
        path: /spec/volumeClaimTemplates
        value:
          - metadata:
              name: data
            spec:
              accessModes:
                - ReadWriteOnce
              resources:
                requests:
                  storage: 8Gi
