# flags: --client-cert-auth --client-crl-file=crl.pem --peer-cert-allowed-cn node --peer-client-cert-auth=false
# The options of etcd that restrict access are refused, unless they are empty or off.
node: 6f1b6c0e-3f0a-4a63-9a57-0d4b4a2f9e01
client-transport-security:
  client-cert-auth: true
  trusted-ca-file: ca.pem
  allowed-hostname: []
peer-transport-security:
  client-cert-auth: false
  trusted-ca-file:
  allowed-cn: [node]
cipher-suites: [TLS_AES_128_GCM_SHA256]
tls-min-version: TLS1.2
