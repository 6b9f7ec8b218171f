package exercise

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/doctor"
)

// The names are those of Linux's drivers. Commas separate them, because some have spaces.
func TestCountersAreClassified(t *testing.T) {
	for driver, c := range map[string]struct{ errors, congestion, others string }{
		"standard": {
			"symbol_error,link_error_recovery,link_downed,port_rcv_errors,port_xmit_discards,excessive_buffer_overrun_errors,VL15_dropped",
			"port_xmit_wait", "port_xmit_data,port_rcv_packets,unicast_xmit_packets,multicast_rcv_packets"},
		"mlx5": {
			"out_of_buffer,out_of_sequence,duplicate_request,rnr_nak_retry_err,packet_seq_err,local_ack_timeout_err,req_remote_invalid_request," +
				"resp_remote_access_errors,req_transport_retries_exceeded,roce_adp_retrans,rx_icrc_encapsulated",
			"rp_cnp_handled,np_ecn_marked_roce_packets,np_cnp_sent,roce_slow_restart",
			"rx_write_requests,rx_read_requests,rx_dct_connect,resp_cqe_error,req_cqe_error,resp_cqe_flush_error,req_cqe_flush_error"},
		"mlx4": {"rq_num_oos,sq_num_to,sq_num_lle,num_cqovf", "", "rq_num_wrfe,sq_num_wrfe"},
		"irdma": {
			"rxVlanErrors,ip4InDiscards,ip4InTruncatedPkts,ip4OutNoRoutes,tcpRetransSegs,InProtoErrors,RNR sent,RTO,Rcvd Out of order packets,CRC errors",
			"cnpHandled,cnpSent,RxECNMrkd", "ip4InOctets,ip4OutMcastPkts,tcpOutSegs,iwInRdmaReads,iwRdmaInv,RdmaBnd,RxUDP"},
		"bnxt_re": {
			"rx_roce_discards,to_retransmits,seq_err_naks_rcvd,max_retry_exceeded,missing_resp,dup_req,res_length_mismatch,res_rx_no_perm," +
				"res_irrq_oflow,res_unsup_opcode,res_unaligned_atomic,res_tx_invalid_rkey,oos_drop_count,rx_out_of_buffer",
			"", "active_qps,active_mrs,rx_pkts,tx_bytes,tx_read_resp,rx_send_req,rx_roce_good_pkts"},
		"rxe": {
			"duplicate_request,out_of_seq_request,rcvd_rnr_err,rcvd_seq_err,retry_exceeded_err,completer_retry_err,send_err,link_downed",
			"", "sent_pkts,rcvd_pkts,ack_deferred,rdma_sends,rdma_recvs"},
	} {
		for want, names := range map[[2]uint64]string{{2, 0}: c.errors, {0, 2}: c.congestion, {0, 0}: c.others} {
			for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == ',' }) {
				change := compareCounters(map[string]uint64{"hw_counters/" + name: 5}, map[string]uint64{"hw_counters/" + name: 7})
				if got := [2]uint64{change.errors[name], change.congestion[name]}; got != want {
					t.Errorf("%s of %s counts as %v errors and congestion, want %v", name, driver, got, want)
				}
			}
		}
	}
}

func TestFindingOfCounters(t *testing.T) {
	type values = map[string]uint64
	const seq, cnp, symbol, downed = "hw_counters/packet_seq_err", "hw_counters/np_cnp_sent", "counters/symbol_error", "counters/link_downed"
	for _, c := range []struct {
		before, after values
		result        doctor.Result
		detail        string
	}{
		{values{seq: 65535, symbol: 255}, values{seq: 65535, symbol: 255}, doctor.OK, "no rise in 2 error counters"},
		{values{seq: 0, cnp: 1}, values{seq: 0, cnp: 4}, doctor.OK, "no rise in 1 error counter; congestion: np_cnp_sent +3"},
		{values{seq: 9, symbol: 4}, values{seq: 10, symbol: 0}, doctor.Warning, "errors during the run: packet_seq_err +1; symbol_error was reset"},
		{values{downed: 255}, values{downed: 255}, NotTested, "link_downed is stuck at its maximum; no other error counter rose"},
		{values{seq: 1, cnp: 1}, nil, NotTested, "packet_seq_err became unreadable; no other error counter rose"},
		{nil, values{seq: 1}, NotTested, "the driver has no error counters"},
	} {
		f := compareCounters(c.before, c.after).finding("counters")
		if f.Result != c.result || f.Detail != c.detail || (f.Remedy != "") != (f.Result == doctor.Warning) {
			t.Errorf("from %v to %v: %+v", c.before, c.after, f)
		}
	}
}
