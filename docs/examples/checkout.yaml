# A user of the cluster `orders`, with each way to log in. The Secret `checkout` gets the password and the certificate.
apiVersion: annulus.dev/v1alpha1
kind: KVUser
metadata:
  name: checkout
spec:
  cluster: orders
  access:
  - {keyspaces: [kv], rights: [Read, Write]}
  - {keyspaces: ["session-*"], rights: [Read]}
  password: true                    # the default
  certificate: true
  serviceAccounts:                  # their tokens need the audience annulus.dev/<namespace>/orders
  - {namespace: web, name: checkout}
  rotation: 0                       # a higher number makes another password and certificate
