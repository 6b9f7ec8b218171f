# isergate configuration. Commented values are examples. In the manual (/usr/share/doc/isergate),
# start/production.md leads through a first installation, and reference/configuration.md lists every key.
#
# Validate with "isergate config check /etc/isergate/isergate.yaml". Keys marked (reload) take
# effect on "systemctl reload isergate"; the others need a restart.
#
# The service may write only below /var/lib/isergate, and to the directories given to "isergate init".
# After naming another directory here, run "isergate doctor", which prints the steps that it needs.

# What commands, events and the dashboard call this node. The default is the host name.
#name: gw1

# Journal, maps, read cache, catalogue and API socket. The default sizes need about 9 GiB.
data_dir: /var/lib/isergate

bucket:
  # Where new volumes are stored. Set this before creating a volume: the default is a directory
  # in data_dir, which is lost with this machine. S3 keys go in /etc/isergate/credentials.
  #url: s3://my-bucket/isergate?region=eu-central-1

# Where initiators connect, over TCP or iSER. Use 0.0.0.0:3260 to accept other machines.
# Each initiator also needs an ACL entry: see "isergate acl add --help".
portals:
  - 127.0.0.1:3260

# Total memory of the process.
#memory: 1GiB

cache:
  # The journal is allocated in full at the first start. Its disk sets the write latency.
  #journal: 4GiB
  #journal_dir: /mnt/nvme/isergate
  #read_cache: 4GiB
  #read_cache_dir: /mnt/ssd/isergate

# Upload bandwidth over all volumes (reload).
destage:
  #rate: 100MiB/s
  #windows:
  #  - mon-fri 08:00-18:00 20MiB/s

# Master keys for "volume create --encrypt", from "isergate key generate" (reload).
encryption:
  #key_file: /etc/isergate/master.key

# The scrub downloads all data once in this period, which the store may charge for.
scrub:
  #read_period: 90d

log:
  # debug, info, warn or error (reload).
  #level: info

# /metrics, /healthz and /readyz, without TLS or a token.
metrics:
  #listen: 127.0.0.1:9326
  # Latency histograms cover the whole node. Per volume, they would add 126 series for each.
  no_volume_histograms: true

# Receives each problem when it opens and closes (reload). Try "isergate webhook test". If the URL
# holds a secret, give this file group isergate and mode 0640.
webhook:
  #url: https://alerts.example.com/isergate
  #token_file: /etc/isergate/webhook.token
  #format: slack

# The web interface. "isergate dashboard" prints a login link. Beyond loopback it needs TLS.
dashboard:
  #listen: 127.0.0.1:8444
  #tls_cert: /etc/isergate/dashboard.crt
  #tls_key: /etc/isergate/dashboard.key

# Remote administration. The local socket needs none of this.
api:
  #listen: 0.0.0.0:8443
  # The key and the token must belong to user isergate, with mode 0600 (reload).
  #tls_cert: /etc/isergate/api.crt
  #tls_key: /etc/isergate/api.key
  #token_file: /etc/isergate/api.token

# Needed before "isergate cluster init" or "isergate cluster join".
cluster:
  #listen: 192.0.2.11:3262
  #zone: rack-1
  # A witness votes and journals, but serves no hosts.
  #witness: false
  # Sets the failover time. "isergate init" writes 1s. Give all nodes the same value.
  #lease: 4s
