<?php
// Tries a lock of Symfony, and answers when it has held it.

require 'Symfony/Component/Cache/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Symfony\Component\Cache\Adapter\MemcachedAdapter;
use Symfony\Component\Lock\Exception\LockReleasingException;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\MemcachedStore;

const LOCKS = 10;
const LIFETIME_SECONDS = 10;
const HOLD_MICROSECONDS = 1200000;

$client = MemcachedAdapter::createConnection(file(__DIR__ . '/symfony.txt', FILE_IGNORE_NEW_LINES));
$name = 'lock:' . $_GET['user'] % LOCKS;
$lock = (new LockFactory(new MemcachedStore($client, LIFETIME_SECONDS)))->createLock($name, LIFETIME_SECONDS, false);

$answer = [];
if ($lock->acquire()) {
    $start = hrtime(true);
    usleep(HOLD_MICROSECONDS);
    $answer['hold'] = ['lock' => $name, 'start' => $start, 'end' => hrtime(true)];

    try {
        $lock->release();
    } catch (LockReleasingException) {
        http_response_code(500);
    }
}

// Symfony takes an error for a lock that somebody else holds.
$usual = [Memcached::RES_SUCCESS, Memcached::RES_NOTFOUND, Memcached::RES_NOTSTORED, Memcached::RES_DATA_EXISTS];
if (!in_array($client->getResultCode(), $usual)) {
    http_response_code(500);
}
echo json_encode((object) $answer);
