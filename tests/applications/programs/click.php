<?php
// A page with PHP's own session handler, which reports a failed read or write as a warning.

const WORK_MICROSECONDS = 20000;

set_error_handler(fn ($level, $message) => throw new ErrorException($message), E_WARNING);

session_start();
$count = ($_SESSION['count'] ?? 0) + 1;
usleep(WORK_MICROSECONDS);

$_SESSION['count'] = $count;
session_write_close();
echo json_encode(['count' => $count]);
