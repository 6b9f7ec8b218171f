// The host's iSER session (RFC 7145 and 7143), on the stand-in's own verbs. It negotiates, and sends
// immediate data, as Linux's ib_iser does.

#include "host.h"

#include <poll.h>
#include <sys/mman.h>
#include <sys/param.h>

enum { QUEUE = 4 * MAX_DEPTH, SEGMENT = 8192, LUN = 1, HUGE_PAGE = 2 << 20, TIMEOUT_S = 60, NAP_US = 100 };

enum {
	ISER_CONTROL = 0x10, ISER_WRITE_KEY = 0x08, ISER_READ_KEY = 0x04, ISER_NO_ZERO_BASED = 0x80,

	OP_NOP_OUT = 0x00, OP_COMMAND = 0x01, OP_LOGIN = 0x03, OP_NOP_IN = 0x20, OP_RESPONSE = 0x21, OP_LOGIN_RESPONSE = 0x23,
	OP_IMMEDIATE = 0x40,

	FLAG_FINAL = 0x80, FLAG_READ = 0x40, FLAG_WRITE = 0x20, FLAG_SIMPLE = 0x01,
	LOGIN_OPERATIONAL = 0x04, LOGIN_TO_FULL_FEATURE = 0x83,

	SCSI_READ_10 = 0x28, SCSI_WRITE_10 = 0x2a, SCSI_SYNCHRONIZE_CACHE_10 = 0x35,
};

// The iSER header and the basic header segment of iSCSI. Numbers are big-endian.
struct __attribute__((packed)) header {
	uint8_t iser_flags, reserved[3];
	uint32_t write_key;
	uint64_t write_address;
	uint32_t read_key;
	uint64_t read_address;

	uint8_t opcode, flags, response, status;
	uint32_t data_length;
	uint8_t lun[8]; // of a login: ISID and TSIH
	uint32_t tag;
	uint32_t transfer; // of a command: its length; of a NOP: the target's tag
	union __attribute__((packed)) {
		struct __attribute__((packed)) {
			uint32_t cmd_sn, exp_stat_sn;
			uint8_t cdb_opcode, cdb_flags;
			uint32_t lba;
			uint8_t group;
			uint16_t sectors;
			uint8_t cdb_rest[7];
		} out;
		struct __attribute__((packed)) {
			uint32_t stat_sn, exp_cmd_sn, max_cmd_sn;
			uint8_t login_status;
		} in;
	};
};
_Static_assert(sizeof(struct header) == 28 + 48, "the headers have 76 bytes");

struct message {
	struct header header;
	char data[SEGMENT];
};

// All of the host's memory is one region.
static struct memory {
	uint8_t buffers[BUFFER_BYTES];
	struct header sent[QUEUE];
	struct message received[QUEUE];
} *memory;

static struct {
	struct ibv_mr *mr;
	struct ibv_cq *cq;
	struct ibv_qp *qp;
	uint32_t sends, cmd_sn, max_cmd_sn, exp_stat_sn;
	uint32_t immediate; // the most data that goes with a command
} session;

uint8_t *host_buffers(void) { return memory->buffers; }
bool host_may_send(void) { return (int32_t)(session.max_cmd_sn - session.cmd_sn) >= 0; }

static struct ibv_sge element(void *p, uint32_t length) { return (struct ibv_sge){(uintptr_t)p, length, session.mr->lkey}; }

static void post_receive(uint64_t index)
{
	struct ibv_sge sge = element(&memory->received[index], sizeof(struct message));
	post_recv(session.qp, &(struct ibv_recv_wr){.wr_id = index, .sg_list = &sge, .num_sge = 1}, NULL);
}

// Sends a PDU. Its data must lie in the host's memory.
static void transmit(struct header h, void *data, uint32_t length)
{
	h.iser_flags |= ISER_CONTROL;
	h.data_length = htobe32(length);
	h.out.cmd_sn = htobe32(session.cmd_sn);
	h.out.exp_stat_sn = htobe32(session.exp_stat_sn);
	if (!(h.opcode & OP_IMMEDIATE))
		session.cmd_sn++;
	struct header *sent = &memory->sent[session.sends++ % QUEUE];
	*sent = h;
	struct ibv_sge sge[] = {element(sent, sizeof h), element(data, length)};
	struct ibv_send_wr wr = {.sg_list = sge, .num_sge = length > 0 ? 2 : 1, .opcode = IBV_WR_SEND, .send_flags = IBV_SEND_SIGNALED};
	post_send(session.qp, &wr, NULL);
}

void host_send(enum operation operation, uint32_t tag, int64_t offset, uint8_t *buffer, uint32_t bytes)
{
	struct header h = {.opcode = OP_COMMAND, .flags = FLAG_FINAL | FLAG_SIMPLE, .lun = {0, LUN}, .tag = tag};
	uint32_t immediate = 0;
	if (operation == READ || operation == WRITE) {
		h.transfer = htobe32(bytes);
		h.out.lba = htobe32(offset / SECTOR);
		h.out.sectors = htobe16(bytes / SECTOR);
	}
	switch (operation) {
	case TEST_UNIT_READY:
		break;
	case FLUSH:
		h.out.cdb_opcode = SCSI_SYNCHRONIZE_CACHE_10;
		break;
	case READ:
		h.out.cdb_opcode = SCSI_READ_10;
		h.flags |= FLAG_READ;
		h.iser_flags = ISER_READ_KEY;
		h.read_key = htobe32(session.mr->rkey);
		h.read_address = htobe64((uintptr_t)buffer);
		break;
	case WRITE:
		h.out.cdb_opcode = SCSI_WRITE_10;
		h.flags |= FLAG_WRITE;
		immediate = MIN(bytes, session.immediate);
		if (immediate < bytes) {
			h.iser_flags = ISER_WRITE_KEY;
			h.write_key = htobe32(session.mr->rkey);
			h.write_address = htobe64((uintptr_t)buffer + immediate);
		}
		break;
	}
	transmit(h, buffer, immediate);
}

static void answer_ping(struct header *ping)
{
	struct header h = {.opcode = OP_NOP_OUT | OP_IMMEDIATE, .flags = FLAG_FINAL, .tag = UINT32_MAX, .transfer = ping->transfer};
	memcpy(h.lun, ping->lun, sizeof h.lun);
	if (ping->transfer != UINT32_MAX)
		transmit(h, NULL, 0);
}

// Returns the next PDU other than a ping, or NULL. It stays valid until the engine's next step.
static struct message *next_message(void)
{
	struct ibv_wc wc;
	while (session.cq && poll_cq(session.cq, 1, &wc) == 1) {
		if (wc.status != IBV_WC_SUCCESS) {
			set_error("the connection failed with status %d", wc.status);
			continue;
		}
		if (wc.opcode != IBV_WC_RECV)
			continue;
		struct message *m = &memory->received[wc.wr_id];
		post_receive(wc.wr_id);
		if (wc.byte_len < sizeof m->header || be32toh(m->header.data_length) > wc.byte_len - sizeof m->header) {
			set_error("the target sent a truncated PDU");
			continue;
		}
		session.max_cmd_sn = be32toh(m->header.in.max_cmd_sn);
		if (m->header.opcode == OP_NOP_IN) {
			answer_ping(&m->header);
			continue;
		}
		session.exp_stat_sn = be32toh(m->header.in.stat_sn) + 1;
		return m;
	}
	return NULL;
}

// Returns whether a command has ended, and then its tag and SCSI status.
bool host_receive(uint32_t *tag, uint8_t *status)
{
	struct message *m = next_message();
	if (!m)
		return false;
	if (m->header.opcode != OP_RESPONSE || m->header.response != 0) {
		set_error("the target sent opcode %#x with response %#x", m->header.opcode, m->header.response);
		return false;
	}
	*tag = m->header.tag;
	*status = m->header.status;
	return true;
}

// Waits for a PDU with this opcode. Returns NULL after setting the error.
static struct message *await_message(uint8_t opcode)
{
	time_t deadline = time(NULL) + TIMEOUT_S;
	for (; !has_error(); usleep(NAP_US)) {
		step_engine(clock_ns(CLOCK_MONOTONIC));
		struct message *m = next_message();
		if (m && m->header.opcode == opcode)
			return m;
		if (m || time(NULL) > deadline)
			set_error("the target did not answer with opcode %#x", opcode);
	}
	return NULL;
}

static bool await_event(struct rdma_event_channel *channel, enum rdma_cm_event_type wanted)
{
	struct rdma_cm_event *event;
	struct pollfd readable = {.fd = channel->fd, .events = POLLIN};
	if (poll(&readable, 1, TIMEOUT_S * 1000) != 1 || rdma_get_cm_event(channel, &event) != 0)
		return false;
	bool arrived = event->event == wanted;
	rdma_ack_cm_event(event);
	return arrived;
}

static void connect_to(uint16_t port)
{
	REQUIRE(posix_memalign((void **)&memory, HUGE_PAGE, sizeof *memory) == 0, "out of memory");
	madvise(memory, sizeof *memory, MADV_HUGEPAGE);
	struct ibv_pd *pd = ibv_alloc_pd(&context);
	session.mr = ibv_reg_mr(pd, memory, sizeof *memory, IBV_ACCESS_LOCAL_WRITE | IBV_ACCESS_REMOTE_WRITE | IBV_ACCESS_REMOTE_READ);
	session.cq = ibv_create_cq(&context, 2 * QUEUE, NULL, NULL, 0);

	struct rdma_cm_id *id;
	struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htobe16(port), .sin_addr = {htobe32(0xc0000202)}}; // 192.0.2.2
	struct ibv_qp_cap cap = {.max_send_wr = QUEUE, .max_recv_wr = QUEUE, .max_send_sge = 2, .max_recv_sge = 1};
	rdma_create_id(new_event_channel(), &id, NULL, RDMA_PS_TCP);
	rdma_resolve_addr(id, NULL, (struct sockaddr *)&address, 0);
	REQUIRE(await_event(id->channel, RDMA_CM_EVENT_ADDR_RESOLVED), "the address was not resolved");
	rdma_create_qp(id, pd, &(struct ibv_qp_init_attr){.send_cq = session.cq, .recv_cq = session.cq, .cap = cap});
	session.qp = id->qp;
	for (int i = 0; i < QUEUE; i++)
		post_receive(i);

	uint8_t private_data[4] = {ISER_NO_ZERO_BASED};
	rdma_connect(id, &(struct rdma_conn_param){.private_data = private_data, .private_data_len = sizeof private_data, .responder_resources = MAX_READS, .initiator_depth = 1});
	if (!await_event(id->channel, RDMA_CM_EVENT_ESTABLISHED))
		set_error("no target accepts connections at port %d", port);
	usleep(50000); // tgt drops a login that overtakes its own event of the connection
}

static bool has_pair(struct message *m, const char *pair) { return memmem(m->data, be32toh(m->header.data_length), pair, strlen(pair) + 1); }

static void negotiate(const char *target)
{
	char *text = (char *)memory->buffers;
	int length = sprintf(text,
		"InitiatorName=iqn.2026-11.com.example:bench TargetName=%s SessionType=Normal HeaderDigest=None DataDigest=None "
		"RDMAExtensions=Yes InitialR2T=No ImmediateData=Yes FirstBurstLength=262144 MaxBurstLength=16776192 "
		"TargetRecvDataSegmentLength=%d InitiatorRecvDataSegmentLength=%d ", target, SEGMENT, SEGMENT);
	for (int i = 0; i < length; i++)
		if (text[i] == ' ')
			text[i] = 0;

	struct header login = {.opcode = OP_LOGIN | OP_IMMEDIATE, .flags = LOGIN_OPERATIONAL | LOGIN_TO_FULL_FEATURE, .lun = {0x80}};
	for (bool done = false; !done && !has_error(); length = 0) {
		transmit(login, text, length);
		struct message *m = await_message(OP_LOGIN_RESPONSE);
		if (!m)
			return;
		if (m->header.in.login_status != 0)
			set_error("the login failed with status class %d", m->header.in.login_status);
		if (has_pair(m, "InitialR2T=No"))
			set_error("the target wants unsolicited Data-Out PDUs, which the host does not send");
		if (has_pair(m, "ImmediateData=Yes"))
			session.immediate = SEGMENT;
		done = (m->header.flags & LOGIN_TO_FULL_FEATURE) == LOGIN_TO_FULL_FEATURE;
	}
}

static void clear_unit_attentions(void)
{
	for (int tries = 0; tries < 8 && !has_error(); tries++) {
		host_send(TEST_UNIT_READY, 0, 0, NULL, 0);
		struct message *m = await_message(OP_RESPONSE);
		if (m && m->header.status == 0)
			return;
	}
	set_error("LUN %d is not ready", LUN);
}

// Starts the session, unless that was tried before.
void host_log_in(const struct portal *portal)
{
	if (session.qp)
		return;
	connect_to(portal->port);
	negotiate(portal->target);
	usleep(NAP_US); // tgt refuses commands until its login response has completed
	clear_unit_attentions();
}
