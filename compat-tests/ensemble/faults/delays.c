/* Delays packets in this network namespace, for kernels without netem: delays DELAY_MS JITTER_MS
 *
 * iptables sends the packets to NFQUEUE 0. They stay in the kernel, and this program accepts each id when it is due.
 * Jitter reorders packets. The benchmarks use this program too, so it has to be punctual and cheap. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netlink.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SECOND 1000000000LL
/* The kernel drops packets beyond this number. */
#define CAPACITY 65536

/* A netlink message, up to the start of its first attribute's value. */
struct message {
    struct nlmsghdr header;
    struct nfgenmsg queue;
    struct nlattr attribute;
    char value[16];
};

static int queue;
/* A ring, in the order in which the packets are due. */
static struct packet {
    int64_t due_ns;
    uint32_t id;
} waiting[CAPACITY];
static size_t first, end;

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static void request(int kind, int attribute, const void *value, size_t size) {
    size_t length = NLMSG_SPACE(sizeof(struct nfgenmsg) + NLA_HDRLEN + size);
    struct message message = {
        .header = {.nlmsg_len = length, .nlmsg_type = NFNL_SUBSYS_QUEUE << 8 | kind, .nlmsg_flags = NLM_F_REQUEST},
        .attribute = {.nla_len = NLA_HDRLEN + size, .nla_type = attribute},
    };
    memcpy(message.value, value, size);
    if (send(queue, &message, length, 0) < 0) err(1, "cannot send to NFQUEUE");
}

static void open_queue(void) {
    queue = socket(AF_NETLINK, SOCK_RAW | SOCK_NONBLOCK, NETLINK_NETFILTER);
    if (queue < 0) err(1, "cannot open a netfilter socket");
    setsockopt(queue, SOL_SOCKET, SO_RCVBUF, &(int){4 << 20}, sizeof(int));
    struct nfqnl_msg_config_cmd command = {.command = NFQNL_CFG_CMD_BIND};
    request(NFQNL_MSG_CONFIG, NFQA_CFG_CMD, &command, sizeof command);
    /* The kernel responds at once, and only with errors. No packet arrives before the copy mode is set. */
    if (recv(queue, NULL, 0, 0) >= 0) errx(1, "cannot bind to NFQUEUE");
    request(NFQNL_MSG_CONFIG, NFQA_CFG_QUEUE_MAXLEN, &(uint32_t){htonl(CAPACITY)}, sizeof(uint32_t));
    struct nfqnl_msg_config_params parameters = {.copy_mode = NFQNL_COPY_META};
    request(NFQNL_MSG_CONFIG, NFQA_CFG_PARAMS, &parameters, sizeof parameters);
}

static void receive(double delay_ms) {
    struct message message;
    /* An error means that the socket overflowed, and those packets are lost. */
    if (recv(queue, &message, sizeof message, 0) < 0 || message.header.nlmsg_type == NLMSG_ERROR) return;
    if (message.attribute.nla_type != NFQA_PACKET_HDR) errx(1, "a message from NFQUEUE does not begin with the id");
    struct packet packet = {.due_ns = now_ns() + (int64_t)(delay_ms * 1e6)};
    memcpy(&packet.id, message.value, sizeof packet.id);
    size_t at = end++;
    for (; at > first && waiting[(at - 1) % CAPACITY].due_ns > packet.due_ns; at--)
        waiting[at % CAPACITY] = waiting[(at - 1) % CAPACITY];
    waiting[at % CAPACITY] = packet;
}

int main(int argc, char **argv) {
    if (argc != 3) errx(2, "usage: delays DELAY_MS JITTER_MS");
    double delay_ms = atof(argv[1]), jitter_ms = atof(argv[2]);
    srand48(now_ns());
    open_queue();
    puts("ready");
    fflush(stdout);
    for (;;) {
        int64_t wait_ns = first < end ? waiting[first % CAPACITY].due_ns - now_ns() : SECOND;
        struct timespec timeout = {wait_ns / SECOND, wait_ns % SECOND};
        if (wait_ns <= 0) {
            struct nfqnl_msg_verdict_hdr verdict = {htonl(NF_ACCEPT), waiting[first++ % CAPACITY].id};
            request(NFQNL_MSG_VERDICT, NFQA_VERDICT_HDR, &verdict, sizeof verdict);
        } else if (ppoll(&(struct pollfd){.fd = queue, .events = POLLIN}, 1, &timeout, NULL) > 0) {
            receive(delay_ms + (2 * drand48() - 1) * jitter_ms);
        }
    }
}
