// The thread of timed mode. Each connection to its Unix socket brings a struct portal and a struct load,
// and gets a struct result. The thread spins during a load, on the core that ISERGATE_STAND_IN_CORE names.

#include "host.h"

#include <poll.h>
#include <sched.h>
#include <stdarg.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/un.h>

enum { IDLE_STEP_MS = 10 };

// The first error ends the session's use, so every later load reports it too.
static char error[sizeof((struct result){}).error];

bool has_error(void) { return error[0] != 0; }

void set_error(const char *format, ...)
{
	if (has_error())
		return;
	va_list arguments;
	va_start(arguments, format);
	vsnprintf(error, sizeof error, format, arguments);
	va_end(arguments);
}

// Records what the process has used so far, without this thread.
static void record_usage(struct result *result)
{
	struct rusage all, own;
	getrusage(RUSAGE_SELF, &all);
	getrusage(RUSAGE_THREAD, &own);
	result->switches = all.ru_nvcsw + all.ru_nivcsw - own.ru_nvcsw - own.ru_nivcsw;
	int64_t before = clock_ns(CLOCK_THREAD_CPUTIME_ID);
	int64_t process = clock_ns(CLOCK_PROCESS_CPUTIME_ID);
	int64_t after = clock_ns(CLOCK_THREAD_CPUTIME_ID);
	result->cpu_ns = process - (before + after) / 2;
}

static void set_policy(int policy)
{
	if (sched_setscheduler(0, policy, &(struct sched_param){}) != 0)
		set_error("cannot change the scheduling policy: %m");
}

static void serve(int connection)
{
	struct {
		struct portal portal;
		struct load load;
	} request;
	struct result result = {};
	if (recv(connection, &request, sizeof request, MSG_WAITALL) != sizeof request)
		return;
	request.portal.target[sizeof request.portal.target - 1] = 0;
	if (request.load.count > 0)
		host_log_in(&request.portal);
	if (request.load.yields)
		set_policy(SCHED_IDLE);
	if (request.load.count > 0)
		run_load(&request.load, &result);
	if (request.load.yields)
		set_policy(SCHED_OTHER);
	record_usage(&result);
	memcpy(result.error, error, sizeof error);
	send(connection, &result, sizeof result, MSG_NOSIGNAL);
}

// Between loads, the host only answers pings.
static void idle_step(void)
{
	uint32_t tag;
	uint8_t status;
	step_engine(clock_ns(CLOCK_MONOTONIC));
	if (host_receive(&tag, &status))
		set_error("a response arrived without a command");
}

static void pin(const char *core)
{
	cpu_set_t cores;
	CPU_ZERO(&cores);
	CPU_SET(atoi(core), &cores);
	REQUIRE(sched_setaffinity(0, sizeof cores, &cores) == 0, "cannot run on ISERGATE_STAND_IN_CORE");
}

void *serve_loads(void *socket_path)
{
	pthread_setname_np(pthread_self(), "stand-in");
	const char *core = getenv("ISERGATE_STAND_IN_CORE");
	if (core)
		pin(core);
	struct sockaddr_un address = {.sun_family = AF_UNIX};
	REQUIRE(strlen(socket_path) < sizeof address.sun_path, "ISERGATE_STAND_IN_SOCKET is too long");
	strcpy(address.sun_path, socket_path);
	unlink(socket_path); // a process that starts again finds its old socket
	int listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	REQUIRE(bind(listener, (struct sockaddr *)&address, sizeof address) == 0, "cannot bind ISERGATE_STAND_IN_SOCKET");
	REQUIRE(listen(listener, 1) == 0, "cannot listen at ISERGATE_STAND_IN_SOCKET");
	for (;; idle_step()) {
		if (poll(&(struct pollfd){.fd = listener, .events = POLLIN}, 1, IDLE_STEP_MS) != 1)
			continue;
		int connection = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
		if (connection >= 0) {
			serve(connection);
			close(connection);
		}
	}
	return NULL;
}
