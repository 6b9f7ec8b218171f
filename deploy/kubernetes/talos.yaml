# A patch for Talos nodes: talosctl patch machineconfig --patch @talos.yaml
# Their image needs the extensions iscsi-tools, multipath-tools and util-linux-tools.
# Install the chart with node.configureMultipath=false.
machine:
  kernel:
    modules: [{name: dm_multipath}, {name: dm_round_robin}]
---
apiVersion: v1alpha1
kind: ExtensionServiceConfig
name: multipathd
configFiles:
  - mountPath: /etc/multipath.conf
    content: |
      # The driver cannot register disks in a read-only /etc, so map all of the gateway's.
      # Add an exception for any other storage that needs multipath.
      defaults {
          find_multipaths greedy
      }
      blacklist {
          device {
              vendor ".*"
              product ".*"
          }
      }
      blacklist_exceptions {
          wwid "^36024953"
          device {
              vendor "ISERGATE"
              product ".*"
          }
      }
      devices {
          device {
              vendor "ISERGATE"
              product ".*"
              path_grouping_policy group_by_prio
              path_selector "round-robin 0"
              prio alua
              failback immediate
              no_path_retry 30
              fast_io_fail_tmo 1
              skip_kpartx yes
          }
      }
