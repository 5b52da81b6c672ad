/* Uses an image through librbd's C interface, and compares what it reads with a copy in memory.
 *
 *     librbd CEPH.CONF POOL true|false
 *
 * The last argument turns the write-back cache on or off.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rados/librados.h>
#include <rbd/librbd.h>

enum { ORDER = 20, OBJECT = 1 << ORDER, SIZE = 4 * OBJECT, IN_FLIGHT = 16, BLOCK = 8192 };

static const char NAME[] = "from-c";
static char expected[SIZE], at_snapshot[SIZE], found[SIZE];

#define CHECK(call) check((call), #call, __LINE__)

static void check(ssize_t result, const char *call, int line)
{
    if (result < 0) {
        fprintf(stderr, "line %d: %s: %s\n", line, call, strerror((int)-result));
        exit(1);
    }
}

/* Puts new data into the copy in memory, and returns it. */
static const char *new_data(size_t offset, size_t length)
{
    for (size_t i = 0; i < length; i++)
        expected[offset + i] = (char)rand();
    return expected + offset;
}

static void compare(rbd_image_t image, const char *data, const char *when)
{
    /* Holes must be read as zeros, not left as they are. */
    memset(found, 1, SIZE);
    ssize_t length = rbd_read(image, 0, SIZE, found);
    CHECK(length);
    if (length != SIZE || memcmp(found, data, SIZE) != 0) {
        fprintf(stderr, "wrong data %s\n", when);
        exit(1);
    }
}

static void write_asynchronously(rbd_image_t image)
{
    rbd_completion_t writes[IN_FLIGHT];
    for (int i = 0; i < IN_FLIGHT; i++) {
        size_t offset = (size_t)i * (SIZE / IN_FLIGHT) + 100;
        CHECK(rbd_aio_create_completion(NULL, NULL, &writes[i]));
        CHECK(rbd_aio_write(image, offset, BLOCK, new_data(offset, BLOCK), writes[i]));
    }
    for (int i = 0; i < IN_FLIGHT; i++) {
        CHECK(rbd_aio_wait_for_complete(writes[i]));
        CHECK(rbd_aio_get_return_value(writes[i]));
        rbd_aio_release(writes[i]);
    }
}

static void use_image(rados_ioctx_t pool)
{
    rbd_image_t image;
    int order = ORDER;
    CHECK(rbd_create(pool, NAME, SIZE, &order));
    CHECK(rbd_open(pool, NAME, &image, NULL));
    CHECK(rbd_write(image, OBJECT / 2, 2 * OBJECT, new_data(OBJECT / 2, 2 * OBJECT)));
    write_asynchronously(image);
    compare(image, expected, "after the writes");

    CHECK(rbd_snap_create(image, "s"));
    memcpy(at_snapshot, expected, SIZE);
    /* One and a half objects. librbd may ignore a discard that is not aligned. */
    CHECK(rbd_discard(image, OBJECT, OBJECT + OBJECT / 2));
    memset(expected + OBJECT, 0, OBJECT + OBJECT / 2);
    CHECK(rbd_write(image, 0, BLOCK, new_data(0, BLOCK)));
    compare(image, expected, "after the discard");
    CHECK(rbd_close(image));

    /* Nothing is cached now, so this data comes from the OSDs. */
    CHECK(rbd_open(pool, NAME, &image, NULL));
    compare(image, expected, "after reopening");
    CHECK(rbd_snap_set(image, "s"));
    compare(image, at_snapshot, "in the snapshot");
    CHECK(rbd_snap_set(image, NULL));
    CHECK(rbd_snap_remove(image, "s"));
    CHECK(rbd_close(image));
    CHECK(rbd_remove(pool, NAME));
}

int main(int argc, char **argv)
{
    rados_t cluster;
    rados_ioctx_t pool;
    if (argc != 4) {
        fprintf(stderr, "usage: %s CEPH.CONF POOL true|false\n", argv[0]);
        return 2;
    }
    CHECK(rados_create(&cluster, NULL));
    CHECK(rados_conf_read_file(cluster, argv[1]));
    CHECK(rados_conf_set(cluster, "rbd_cache", argv[3]));
    CHECK(rados_conf_set(cluster, "rbd_cache_policy", "writeback"));
    CHECK(rados_conf_set(cluster, "rbd_cache_writethrough_until_flush", "false"));
    CHECK(rados_connect(cluster));
    CHECK(rados_ioctx_create(cluster, argv[2], &pool));
    use_image(pool);
    rados_ioctx_destroy(pool);
    rados_shutdown(cluster);
    return 0;
}
