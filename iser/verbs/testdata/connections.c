// The connection manager.

#include "standin.h"

#define LOSE_RTU "lose the RTU"

enum { MAX_PRIVATE = 196 };

struct event {
	struct rdma_cm_event event;
	uint8_t data[MAX_PRIVATE];
	struct event *next;
};

struct event_channel {
	struct rdma_event_channel channel;
	struct event *events;
};

static struct id *listeners;
static uint16_t last_port = 20000;

static int refuse(int error)
{
	errno = error;
	return -1;
}

struct rdma_event_channel *new_event_channel(void)
{
	struct event_channel *c = NEW(struct event_channel);
	c->channel.fd = new_descriptor();
	return &c->channel;
}

struct rdma_event_channel *rdma_create_event_channel(void)
{
	static atomic_int created;
	REQUIRE(created++ == 0, "a second event channel");
	return new_event_channel();
}

void rdma_destroy_event_channel(struct rdma_event_channel *) {}
const char *rdma_event_str(enum rdma_cm_event_type) { return "connection event"; }

// Queues an event. Private data is padded with zeros to size bytes, as on InfiniBand.
static struct rdma_cm_event *notify(struct id *to, enum rdma_cm_event_type type, struct rdma_conn_param *p, int size)
{
	struct event_channel *channel = (struct event_channel *)to->id.channel;
	struct event *e = NEW(struct event), **link = &channel->events;
	e->event = (struct rdma_cm_event){.id = &to->id, .event = type};
	if (p) {
		REQUIRE(p->private_data_len <= size, "too much private data");
		REQUIRE(p->responder_resources <= MAX_READS && p->initiator_depth <= MAX_READS, "too many RDMA Reads");
		if (p->private_data_len > 0)
			memcpy(e->data, p->private_data, p->private_data_len);
		e->event.param.conn = (struct rdma_conn_param){
			.private_data = e->data, .private_data_len = size,
			.responder_resources = p->initiator_depth, .initiator_depth = p->responder_resources,
		};
	}
	while (*link)
		link = &(*link)->next;
	*link = e;
	eventfd_write(channel->channel.fd, 1);
	return &e->event;
}

int rdma_get_cm_event(struct rdma_event_channel *channel, struct rdma_cm_event **event)
{
	eventfd_t one;
	if (eventfd_read(channel->fd, &one))
		return -1;
	LOCKED;
	struct event_channel *c = (struct event_channel *)channel;
	*event = &c->events->event;
	c->events = c->events->next;
	return 0;
}

int rdma_ack_cm_event(struct rdma_cm_event *event)
{
	free(event);
	return 0;
}

int rdma_create_id(struct rdma_event_channel *channel, struct rdma_cm_id **id, void *user, enum rdma_port_space)
{
	*id = &NEW(struct id)->id;
	(*id)->channel = channel;
	(*id)->context = user;
	return 0;
}

int rdma_set_option(struct rdma_cm_id *, int, int, void *, size_t) { return 0; }

static void attach(struct rdma_cm_id *id, struct sockaddr_in local)
{
	if (local.sin_port == 0)
		local.sin_port = htons(++last_port);
	id->verbs = &context;
	id->port_num = 1;
	id->route.addr.src_sin = local;
}

int rdma_bind_addr(struct rdma_cm_id *id, struct sockaddr *address)
{
	LOCKED;
	if (timed && address->sa_family == AF_INET6)
		return 0; // tgt insists on listening there too; no connection will arrive
	if (address->sa_family != AF_INET)
		return refuse(ENODEV);
	attach(id, *(struct sockaddr_in *)address);
	return 0;
}

int rdma_listen(struct rdma_cm_id *id, int)
{
	LOCKED;
	((struct id *)id)->next_listener = listeners;
	listeners = (struct id *)id;
	return 0;
}

int rdma_resolve_addr(struct rdma_cm_id *id, struct sockaddr *, struct sockaddr *to, int)
{
	LOCKED;
	id->route.addr.dst_sin = *(struct sockaddr_in *)to;
	attach(id, (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = id->route.addr.dst_sin.sin_addr});
	notify((struct id *)id, RDMA_CM_EVENT_ADDR_RESOLVED, NULL, 0);
	return 0;
}

int rdma_resolve_route(struct rdma_cm_id *id, int)
{
	LOCKED;
	notify((struct id *)id, RDMA_CM_EVENT_ROUTE_RESOLVED, NULL, 0);
	return 0;
}

int rdma_create_qp(struct rdma_cm_id *id, struct ibv_pd *pd, struct ibv_qp_init_attr *attr)
{
	struct qp *q = (struct qp *)ibv_create_qp(pd, attr);
	LOCKED;
	id->qp = &q->qp;
	q->id = (struct id *)id;
	q->id->qp = q;
	return 0;
}

int rdma_connect(struct rdma_cm_id *id, struct rdma_conn_param *p)
{
	LOCKED;
	struct id *client = (struct id *)id, *l = listeners;
	while (l && l->id.route.addr.src_sin.sin_port != id->route.addr.dst_sin.sin_port)
		l = l->next_listener;
	if (!l) {
		notify(client, RDMA_CM_EVENT_REJECTED, NULL, 0);
		return 0;
	}
	struct id *server = client->peer = NEW(struct id);
	server->peer = client;
	server->id.channel = l->id.channel;
	server->id.context = l->id.context;
	attach(&server->id, l->id.route.addr.src_sin);
	server->id.route.addr.dst_sin = id->route.addr.src_sin;
	notify(server, RDMA_CM_EVENT_CONNECT_REQUEST, p, 56)->listen_id = &l->id;
	return 0;
}

int rdma_accept(struct rdma_cm_id *id, struct rdma_conn_param *p)
{
	LOCKED;
	struct id *server = (struct id *)id, *client = server->peer;
	if (!client || !client->qp)
		return refuse(ECONNRESET);
	server->qp->peer = client->qp;
	client->qp->peer = server->qp;
	server->established = client->established = server->qp->connected = client->qp->connected = true;
	notify(client, RDMA_CM_EVENT_ESTABLISHED, p, MAX_PRIVATE);
	if (memmem(p->private_data, p->private_data_len, LOSE_RTU, strlen(LOSE_RTU)))
		server->qp->confirmation = RTU_LOST;
	else
		notify(server, RDMA_CM_EVENT_ESTABLISHED, NULL, 0);
	return 0;
}

int rdma_notify(struct rdma_cm_id *cm_id, enum ibv_event_type event)
{
	LOCKED;
	struct id *id = (struct id *)cm_id;
	REQUIRE(event == IBV_EVENT_COMM_EST && id->qp && id->qp->confirmation >= EVENT_READ, "the queue pair had no such event");
	notify(id, RDMA_CM_EVENT_ESTABLISHED, NULL, 0);
	return 0;
}

// Tells the peer that the connection has ended, or will not be made.
static void part(struct id *id, struct rdma_conn_param *reason)
{
	if (id->peer) {
		notify(id->peer, id->established ? RDMA_CM_EVENT_DISCONNECTED : RDMA_CM_EVENT_REJECTED, reason, 148);
		id->peer->peer = NULL;
		id->peer = NULL;
	}
}

int rdma_reject(struct rdma_cm_id *id, const void *data, uint8_t length)
{
	LOCKED;
	part((struct id *)id, &(struct rdma_conn_param){.private_data = data, .private_data_len = length});
	return 0;
}

int rdma_disconnect(struct rdma_cm_id *cm_id)
{
	LOCKED;
	struct id *id = (struct id *)cm_id;
	if (!id->established)
		return refuse(EINVAL);
	if (id->qp)
		fail(id->qp);
	if (timed && id->qp && id->qp->peer)
		fail(id->qp->peer); // the host does not watch its events
	part(id, NULL);
	return 0;
}

int rdma_destroy_id(struct rdma_cm_id *cm_id)
{
	LOCKED;
	struct id *id = (struct id *)cm_id, **link = &listeners;
	REQUIRE(!id->qp, "the ID still has its queue pair");
	while (*link && *link != id)
		link = &(*link)->next_listener;
	if (*link)
		*link = id->next_listener;
	part(id, NULL);
	return 0;
}
