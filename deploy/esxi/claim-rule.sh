#!/bin/sh
# Not tested on ESXi. Run on each host before its first login; see docs/hosts/hypervisors.md.
# Round robin over ALUA uses only the paths to a volume's owner while any of them works.
esxcli storage nmp satp rule add --satp VMW_SATP_ALUA --psp VMW_PSP_RR \
	--vendor ISERGATE --model VOLUME --claim-option tpgs_on --description isergate
