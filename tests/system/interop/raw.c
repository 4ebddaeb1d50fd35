/*
 * Use a stock C NATS client with only a NATS login: read a raw frame, publish frames, and try forbidden subjects.
 * Input lines: server, seed, nkey, token, user, room, a frame in hex, then the forbidden subjects. Output: one JSON
 * object.
 */

#include <nats/nats.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#define MAX_LINE 4096
#define ID_LENGTH 32
#define TIMEOUT 10000 /* milliseconds */
#define MAX_REJECTED 8

static char seed[MAX_LINE];
static char rejected[MAX_REJECTED][MAX_LINE];
static int rejected_count;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t rejected_changed = PTHREAD_COND_INITIALIZER;

static void check(natsStatus status, const char *operation)
{
    if (status == NATS_OK)
        return;
    fprintf(stderr, "%s: %s\n", operation, natsStatus_GetText(status));
    nats_PrintLastErrorStack(stderr);
    exit(1);
}

static int next_line(char *line)
{
    if (fgets(line, MAX_LINE, stdin) == NULL)
        return 0;
    line[strcspn(line, "\n")] = '\0';
    return line[0] != '\0';
}

static void random_id(char *id)
{
    unsigned char random[ID_LENGTH / 2];
    if (getrandom(random, sizeof random, 0) != sizeof random)
        exit(1);
    for (int i = 0; i < ID_LENGTH / 2; i++)
        sprintf(id + 2 * i, "%02x", random[i]);
}

static natsStatus sign_nonce(char **reason, unsigned char **signature, int *length, const char *nonce, void *unused)
{
    (void)reason;
    (void)unused;
    return nats_Sign(seed, nonce, signature, length);
}

/* The server names the subject in quotes: Permissions Violation for Publish to "…". */
static void on_error(natsConnection *connection, natsSubscription *subscription, natsStatus error, void *unused)
{
    const char *text = NULL;
    (void)subscription;
    (void)error;
    (void)unused;
    natsConnection_GetLastError(connection, &text);
    const char *subject = text == NULL ? NULL : strchr(text, '"');
    if (subject == NULL)
        return;
    pthread_mutex_lock(&lock);
    if (rejected_count < MAX_REJECTED)
        snprintf(rejected[rejected_count++], MAX_LINE, "%.*s", (int)strcspn(subject + 1, "\""), subject + 1);
    pthread_cond_signal(&rejected_changed);
    pthread_mutex_unlock(&lock);
}

/* Publish a frame with a random message ID and print the acknowledgement. */
static void store(natsConnection *connection, const char *subject, const char *data, int length)
{
    char id[ID_LENGTH + 1];
    natsMsg *message, *response;
    random_id(id);
    check(natsMsg_Create(&message, subject, NULL, data, length), "message");
    check(natsMsgHeader_Set(message, "Nats-Msg-Id", id), "header");
    check(natsConnection_RequestMsg(&response, connection, message, TIMEOUT), "publish");
    printf("%.*s", natsMsg_GetDataLength(response), natsMsg_GetData(response));
    natsMsg_Destroy(message);
    natsMsg_Destroy(response);
}

int main(void)
{
    static char server[MAX_LINE], nkey[MAX_LINE], certificate[MAX_LINE], user[MAX_LINE], room[MAX_LINE], hex[MAX_LINE], line[MAX_LINE];
    char token[ID_LENGTH + 1], text[MAX_LINE], frame[MAX_LINE];
    natsOptions *options;
    natsConnection *connection;
    natsSubscription *subscription;
    natsMsg *response, *first;

    if (!next_line(server) || !next_line(seed) || !next_line(nkey) || !next_line(certificate) ||
        !next_line(user) || !next_line(room) || !next_line(hex))
        return 2;
    check(natsOptions_Create(&options), "options");
    check(natsOptions_SetURL(options, server), "server");
    check(natsOptions_SetNKey(options, nkey, sign_nonce, NULL), "nkey");
    check(natsOptions_SetToken(options, certificate), "token");
    snprintf(text, sizeof text, "_INBOX_%.100s", user);
    check(natsOptions_SetCustomInboxPrefix(options, text), "inbox");
    check(natsOptions_SetErrorHandler(options, on_error, NULL), "errors");
    check(natsConnection_Connect(&connection, options), "connect");

    random_id(token);
    snprintf(text, sizeof text, "dlv.%.100s.%s", user, token);
    check(natsConnection_SubscribeSync(&subscription, connection, text), "subscribe");
    snprintf(line, sizeof line, "{\"after\":0,\"room\":\"%.100s\",\"token\":\"%s\"}", room, token);
    snprintf(text, sizeof text, "ctl.%.100s.deliver", user);
    check(natsConnection_RequestString(&response, connection, text, line, TIMEOUT), "deliver");
    check(natsSubscription_NextMsg(&first, subscription, TIMEOUT), "read");

    printf("{\"opened\":%.*s,\"first\":\"", natsMsg_GetDataLength(response), natsMsg_GetData(response));
    for (int i = 0; i < natsMsg_GetDataLength(first); i++)
        printf("%02x", (unsigned char)natsMsg_GetData(first)[i]);
    int length = (int)strlen(hex) / 2;
    for (int i = 0; i < length; i++)
        sscanf(hex + 2 * i, "%2hhx", (unsigned char *)frame + i);
    snprintf(text, sizeof text, "room.%.100s.msg.%.100s", room, user);
    printf("\",\"stored\":[");
    store(connection, text, frame, length);
    printf(",");
    store(connection, text, natsMsg_GetData(first), natsMsg_GetDataLength(first));

    /* One at a time, because the connection keeps only its last error. */
    printf("],\"rejected\":[");
    for (int attempt = 0; next_line(line); attempt++)
    {
        check(natsConnection_PublishString(connection, line, "not mine"), "publish");
        check(natsConnection_Flush(connection), "flush");
        pthread_mutex_lock(&lock);
        while (rejected_count <= attempt)
            pthread_cond_wait(&rejected_changed, &lock);
        printf("%s\"%s\"", attempt ? "," : "", rejected[attempt]);
        pthread_mutex_unlock(&lock);
    }
    printf("]}\n");

    natsMsg_Destroy(response);
    natsMsg_Destroy(first);
    natsSubscription_Destroy(subscription);
    natsConnection_Destroy(connection);
    natsOptions_Destroy(options);
    nats_Close();
    return 0;
}
