// For LD_PRELOAD: redirects outgoing IPv4 connections to other ports. REDIRECTS is " FROM:TO FROM:TO".
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef int connect_function(int, const struct sockaddr *, socklen_t);

int redirected_connect(int fd, const struct sockaddr *address, socklen_t length) __asm__("connect");

int redirected_connect(int fd, const struct sockaddr *address, socklen_t length) {
    connect_function *next = (connect_function *)dlsym(RTLD_NEXT, "connect");
    const char *redirects = getenv("REDIRECTS");
    if (address->sa_family != AF_INET || !redirects) return next(fd, address, length);
    struct sockaddr_in target = *(const struct sockaddr_in *)address;
    char key[8];
    snprintf(key, sizeof key, " %d:", ntohs(target.sin_port));
    const char *found = strstr(redirects, key);
    if (found) target.sin_port = htons(atoi(found + strlen(key)));
    return next(fd, (const struct sockaddr *)&target, sizeof target);
}
