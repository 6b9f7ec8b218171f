<!-- Lists the LUNs of one target. Set the host and both names; see docs/hosts/hypervisors.md. -->
<pool type='iscsi-direct'>
  <name>isergate</name>
  <source>
    <host name='127.0.0.1' port='3260'/>
    <device path='iqn.2026-11.com.example:vms'/>
    <initiator><iqn name='iqn.2026-11.com.example:hypervisor'/></initiator>
  </source>
</pool>
