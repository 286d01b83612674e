<?php

// Sends delayed jobs with Symfony Messenger, or checks that all have arrived. The variable SCENARIO says which.

declare(strict_types=1);

require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Amqp/autoload.php';

use Symfony\Component\Messenger\Bridge\Amqp\Transport\AmqpTransport;
use Symfony\Component\Messenger\Bridge\Amqp\Transport\Connection;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Stamp\DelayStamp;

const JOBS = 1000;
// Symfony sets the delay queue's x-expires to ten seconds more.
const DELAY_SECS = 30;
const WAIT_SECS = 120;

final class Job
{
    public function __construct(public int $number)
    {
    }
}

function send(AmqpTransport $transport): void
{
    foreach (range(1, JOBS) as $number) {
        $transport->send(new Envelope(new Job($number), [new DelayStamp(DELAY_SECS * 1000)]));
    }
    if ($transport->getMessageCount() === JOBS) {
        throw new RuntimeException('no job was delayed');
    }
}

function receive(AmqpTransport $transport): void
{
    $missing = array_flip(range(1, JOBS));
    $deadline = time() + WAIT_SECS;
    while ($missing !== []) {
        if (time() > $deadline) {
            throw new RuntimeException(count($missing) . ' jobs are missing');
        }
        foreach ($transport->get() as $envelope) {
            unset($missing[$envelope->getMessage()->number]);
            $transport->ack($envelope);
        }
        usleep(1000);
    }
}

$transport = new AmqpTransport(Connection::fromDsn("$argv[1]/messages", ['confirm_timeout' => WAIT_SECS]));
match (getenv('SCENARIO')) {
    'send' => send($transport),
    'receive' => receive($transport),
};
